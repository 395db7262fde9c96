package preflight

import (
	"context"
	"fmt"
	"time"

	"resilver/watchdog/model"
)

// PeerTimeout bounds one question to another sidecar.
const PeerTimeout = 10 * time.Second

// ExecutedAt asks a node's sidecar what its server has executed now.
func ExecutedAt(ctx context.Context, peers model.Peers, node string) (string, error) {
	state, err := FetchPeerState(ctx, peers, node)
	return state.Observation.Executed, err
}

// FetchPeerState asks a node's sidecar for its state; a server that does not
// answer is an error, and so is an empty set.
func FetchPeerState(ctx context.Context, peers model.Peers, node string) (model.PeerState, error) {
	ctx, cancel := context.WithTimeout(ctx, PeerTimeout)
	defer cancel()
	state, err := peers.State(ctx, node)
	switch {
	case err != nil:
		return state, err // it says whom it asked
	case !state.Observation.Reachable:
		return state, fmt.Errorf("query %s: its mysqld is unreachable: %s", node, state.Observation.Err)
	case state.Observation.Executed == "":
		return state, fmt.Errorf("query %s: its GTID set is empty", node)
	}
	return state, nil
}
