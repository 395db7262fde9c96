package gtids

import (
	"context"
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Arithmetic is GTID set arithmetic by a server.
type Arithmetic interface {
	GTIDSubtract(ctx context.Context, a, b string) (string, error)
	GTIDUnion(ctx context.Context, a, b string) (string, error)
	// ErrantGTIDs is the errant rule: what of set, held by the server with that
	// id, the primary does not have.
	ErrantGTIDs(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
}

// ViaPeer is the arithmetic of another node's server, for one that is dead here.
func ViaPeer(peers model.Peers, node string) Arithmetic { return peerArithmetic{peers, node} }

type peerArithmetic struct {
	peers model.Peers
	node  string
}

func (p peerArithmetic) GTIDSubtract(ctx context.Context, a, b string) (string, error) {
	return p.peers.GTIDSubtract(ctx, p.node, a, b)
}

// GTIDUnion: two lists, one after the other, are the list of both; subtracting
// nothing makes one set of it.
func (p peerArithmetic) GTIDUnion(ctx context.Context, a, b string) (string, error) {
	if a != "" && b != "" {
		a += ","
	}
	return p.peers.GTIDSubtract(ctx, p.node, a+b, "")
}

func (p peerArithmetic) ErrantGTIDs(ctx context.Context, set string, id uint32, primary state.Observation) (string, error) {
	return p.peers.ErrantGTIDs(ctx, p.node, set, id, primary)
}

// ExecutedAndReceived is all that a server holds: what it has executed, and what its relay
// logs still carry.
func ExecutedAndReceived(ctx context.Context, sets Arithmetic, obs state.Observation) (string, error) {
	all := obs.Executed
	for _, src := range obs.Sources {
		var err error
		if all, err = sets.GTIDUnion(ctx, all, src.Retrieved); err != nil {
			return "", fmt.Errorf("combine the executed and retrieved GTID sets: %w", err)
		}
	}
	return all, nil
}
