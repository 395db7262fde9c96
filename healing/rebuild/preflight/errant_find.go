package preflight

import (
	"context"
	"errors"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// OnlyHere finds the transactions that this replica has and its primary lacks, and what they
// do. Those that are known from the last time are not looked into again.
func (s *Survey) OnlyHere(ctx context.Context, v state.View, known model.Strays) (now model.Strays, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*AskDeadline+s.Policy().ErrantConfirm+mysqld.LogsTimeout)
	defer cancel()
	g := gathering{s: s, ctx: ctx, view: v, role: state.RoleOf(v, v.Self, s.Policy().Fresh), sets: s.Server}
	if g.role.Primary == "" { // it is to follow one, and does not yet
		g.role, g.rejoin = policy.OwnRoleOf(v, policy.Wish{Rejoin: true}, s.Policy()), true
	}
	if g.f.Self = s.Server.Observe(ctx); !g.f.Self.Reachable {
		return known, errors.New(g.f.Self.Err)
	}
	held, err := gtids.Held(ctx, g.sets, g.f.Self)
	if err != nil {
		return known, err
	}
	again := func(ctx context.Context) (model.PeerState, error) {
		return AskState(ctx, s.Peers, g.role.Primary)
	}
	primary, err := again(ctx) // last, so that it has what was read before
	if err != nil {
		return known, err
	}
	g.f.Primary = &primary
	own := &gtids.Claim{Set: held, ID: g.f.Self.ServerID}
	for _, patience := range []time.Duration{0, s.Policy().ErrantConfirm} {
		gtids.Beyond(ctx, g.sets, []*gtids.Claim{own}, primary.Observation, patience, again)
		if own.Err != nil || own.Diff == "" || own.Diff == known.GTIDs {
			break
		}
	}
	if own.Err == nil {
		if err := s.settle(ctx, g.sets, primary); err != nil { // it stays this node's own
			s.Logger.Debug("cannot determine whether the primary now has this node's errant transactions", "error", err)
		}
		own.Diff, own.Err = s.keepOwn(ctx, g.sets, own.Diff, primary.Observation)
	}
	switch {
	case own.Err != nil:
		return known, own.Err
	case own.Diff == "":
		return model.Strays{}, nil
	case own.Diff == known.GTIDs && known.Err == "":
		return known, nil
	}
	g.f.Errant = policy.AnswerOf(own.Diff, nil)
	g.strays()
	return g.f.Strays, nil
}
