package rebuild

import (
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// leasesWithFailover adds a past failover to a cluster.
type leasesWithFailover struct {
	model.Leases
	change state.RoleChange
}

func (l leasesWithFailover) State() model.ConsensusState {
	return model.ConsensusState{Failovers: []state.RoleChange{l.change}}
}

func TestCloneIsDiscardedIfFailedPrimaryWritesAgain(t *testing.T) {
	for name, c := range map[string]struct {
		failoverAfterStart time.Duration
		logged             string
		discarded          bool
	}{
		"only the successor wrote":    {time.Hour, "0-1-90,0-3-200", false},
		"the failed primary wrote":    {time.Hour, "0-3-95,0-1-200", true},
		"failover before the rebuild": {-time.Hour, "0-3-95,0-1-200", false},
	} {
		r := newRebuildWithLease(t, &fakeCluster{})
		failover := &state.Failover{PromotedGTIDs: "0-1-90", WritableAt: state.StampOf(time.Now().Add(c.failoverAfterStart))}
		r.opts.Leases = leasesWithFailover{change: state.RoleChange{From: "db1", FromServer: "server-id:1", Failover: failover}}
		if c.failoverAfterStart < 0 {
			r.journal.EarlierFailovers = []uint64{0}
		}

		problem, err := r.gtidReuseProblem(state.Observation{Flavor: "mariadb", Executed: c.logged})
		if err != nil || (problem != "") != c.discarded {
			t.Errorf("%s: %q, %v", name, problem, err)
		}
	}
}
