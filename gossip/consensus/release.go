package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/state"
)

// Sidecars work together with those of the previous release, and no older ones. `resilver install` and the packages
// refuse to create any other mixture. If one arises all the same, the older sidecar is rejected and reported.

// rejectionReportPeriod is how long an outdated sidecar is reported after it was last rejected.
const rejectionReportPeriod = 30 * time.Second

// outdatedMembers tracks the members whose releases are too old to work with this one.
type outdatedMembers struct {
	mu         sync.Mutex
	rejectedAt map[string]time.Time // when each was last rejected
}

// names returns the sorted names of the members that were rejected recently.
func (o *outdatedMembers) names() []string {
	o.mu.Lock()
	defer o.mu.Unlock()

	var rejected []string
	for node, at := range o.rejectedAt {
		if time.Since(at) < rejectionReportPeriod {
			rejected = append(rejected, node)
		}
	}
	slices.Sort(rejected)
	return rejected
}

// checkPeerRelease returns an error if the node's protocol version is older than the previous release's. The rejection
// is logged, and remembered for status reports.
func (n *Node) checkPeerRelease(node string, protocolVersion int) error {
	n.outdated.mu.Lock()
	defer n.outdated.mu.Unlock()
	if protocolVersion >= state.PreviousProtocol {
		delete(n.outdated.rejectedAt, node)
		return nil
	}

	if time.Since(n.outdated.rejectedAt[node]) >= rejectionReportPeriod {
		n.log.Warn("rejected a sidecar that runs an older release; upgrade it", "member", node)
	}
	n.outdated.rejectedAt[node] = time.Now()
	return errors.New(state.OutdatedSidecarMessage(node))
}

// QueryProtocol returns the node name and the protocol version of the sidecar at peerAddress. It needs no Node, and
// every release answers it, also to a caller that is not a member. call is as in [Options].
func QueryProtocol(
	ctx context.Context, call func(context.Context, string, []byte) ([]byte, error), cluster, peerAddress string,
) (node string, protocolVersion int, err error) {
	request, err := json.Marshal(rpcRequest{Method: methodStatus, Cluster: cluster, ProtocolVersion: state.CurrentProtocol})
	if err != nil {
		return "", 0, fmt.Errorf("encode request: %w", err)
	}
	body, err := call(ctx, peerAddress, request)
	if err != nil {
		return "", 0, fmt.Errorf("ask %s: %w", peerAddress, err)
	}

	// Only these fields have the same form in all releases.
	var response struct {
		Error  string `json:"error"`
		Status *struct {
			Name            string `json:"name"`
			ProtocolVersion int    `json:"edition"`
		} `json:"status"`
	}
	if err := json.Unmarshal(body, &response); err != nil {
		return "", 0, fmt.Errorf("read response from %s: %w", peerAddress, err)
	}
	if response.Status == nil {
		return "", 0, fmt.Errorf("ask %s: %s", peerAddress, response.Error)
	}
	return response.Status.Name, response.Status.ProtocolVersion, nil
}
