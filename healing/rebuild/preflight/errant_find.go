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

// FindErrant finds the transactions that this replica has and its primary lacks, and what they
// do. Those that are known from the last time are not looked into again.
func (s *Checker) FindErrant(ctx context.Context, v state.View, known model.ErrantTransactions) (now model.ErrantTransactions, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*PeerTimeout+s.Policy().ErrantConfirm+mysqld.LogsTimeout)
	defer cancel()
	g := factCollector{checker: s, ctx: ctx, view: v, role: state.RoleOf(v, v.Self, s.Policy().MaxReportAge)}
	if g.role.Primary == "" { // it is to follow one, and does not yet
		g.role, g.rejoin = policy.LocalRoleOf(v, policy.RebuildRequest{Rejoin: true}, s.Policy()), true
	}
	if g.facts.Self = s.Server.Observe(ctx); !g.facts.Self.Reachable {
		return known, errors.New(g.facts.Self.Err)
	}
	held, err := g.facts.Self.ExecutedAndReceived()
	if err != nil {
		return known, err
	}
	again := func(ctx context.Context) (model.PeerState, error) {
		return FetchPeerState(ctx, s.Peers, g.role.Primary)
	}
	primary, err := again(ctx) // last, so that it has what was read before
	if err != nil {
		return known, err
	}
	g.facts.Primary = &primary
	own := &gtids.ErrantCheck{Set: held, ServerID: g.facts.Self.ServerID}
	for _, patience := range []time.Duration{0, s.Policy().ErrantConfirm} {
		gtids.FindErrant(ctx, []*gtids.ErrantCheck{own}, primary.Observation, patience, again)
		if own.Err != nil || own.Errant == "" || own.Errant == known.GTIDs {
			break
		}
	}
	if own.Err == nil {
		if err := s.clearErrantIfOnPrimary(ctx, primary); err != nil { // it stays this node's own
			s.Logger.Debug("cannot determine whether the primary now has this node's errant transactions", "error", err)
		}
		own.Errant, own.Err = s.mergeAndRecordErrant(own.Errant, primary.Observation)
	}
	switch {
	case own.Err != nil:
		return known, own.Err
	case own.Errant == "":
		return model.ErrantTransactions{}, nil
	case own.Errant == known.GTIDs && known.Err == "":
		return known, nil
	}
	g.facts.Errant = policy.CheckResultOf(own.Errant, nil)
	g.analyzeErrant()
	return g.facts.ErrantTransactions, nil
}
