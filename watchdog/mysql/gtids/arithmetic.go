package gtids

import (
	"context"
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Sets is GTID set arithmetic by a server.
type Sets interface {
	GTIDSubtract(ctx context.Context, a, b string) (string, error)
	GTIDUnion(ctx context.Context, a, b string) (string, error)
	// GTIDBeyond is the errant rule: what of set, held by the server with that
	// id, the primary does not have.
	GTIDBeyond(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
}

// By is the arithmetic of another node's server, for one that is dead here.
func By(peers model.Peers, node string) Sets { return byPeer{peers, node} }

type byPeer struct {
	peers model.Peers
	node  string
}

func (p byPeer) GTIDSubtract(ctx context.Context, a, b string) (string, error) {
	return p.peers.GTIDSubtract(ctx, p.node, a, b)
}

// GTIDUnion: two lists, one after the other, are the list of both; subtracting
// nothing makes one set of it.
func (p byPeer) GTIDUnion(ctx context.Context, a, b string) (string, error) {
	if a != "" && b != "" {
		a += ","
	}
	return p.peers.GTIDSubtract(ctx, p.node, a+b, "")
}

func (p byPeer) GTIDBeyond(ctx context.Context, set string, id uint32, primary state.Observation) (string, error) {
	return p.peers.GTIDBeyond(ctx, p.node, set, id, primary)
}

// Held is all that a server holds: what it has executed, and what its relay
// logs still carry.
func Held(ctx context.Context, sets Sets, obs state.Observation) (string, error) {
	all := obs.Executed
	for _, src := range obs.Sources {
		var err error
		if all, err = sets.GTIDUnion(ctx, all, src.Retrieved); err != nil {
			return "", fmt.Errorf("combine the executed and retrieved GTID sets: %w", err)
		}
	}
	return all, nil
}
