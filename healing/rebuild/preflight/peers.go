package preflight

import (
	"context"
	"fmt"
	"time"

	"resilver/watchdog/model"
)

// AskDeadline bounds one question to another sidecar.
const AskDeadline = 10 * time.Second

// ExecutedAt asks a node's sidecar what its server has executed now.
func ExecutedAt(ctx context.Context, peers model.Peers, node string) (string, error) {
	state, err := AskState(ctx, peers, node)
	return state.Observation.Executed, err
}

// AskState asks a node's sidecar for its state; a server that does not
// answer is an error, and so is an empty set.
func AskState(ctx context.Context, peers model.Peers, node string) (model.PeerState, error) {
	ctx, cancel := context.WithTimeout(ctx, AskDeadline)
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
