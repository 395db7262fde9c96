package fence

import (
	"context"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// restartingVoters is a primary whose health checks are a second old, and whose voters all have the same run.
type restartingVoters struct {
	skewedCluster
	run state.RunID
}

func (c *restartingVoters) Renew(_ context.Context, voter, _ string, _ model.LeaseRenewal) (model.LeaseGrant, error) {
	return model.LeaseGrant{Node: voter, RunID: c.run}, nil
}

func TestRenewalNamesOnlyRunsFromBeforeItsProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &restartingVoters{run: "first"}
		holder := armedHolder(t, cluster, new(time.Now().Add(-time.Hour)))
		reportedAfter := func(d time.Duration) state.NodeRuns {
			time.Sleep(d)
			holder.probe(t.Context(), &threeNodeLease)
			renewal, _ := holder.renewalRequest(&threeNodeLease, true)
			return renewal.Last.EarlierRuns
		}
		if runs := reportedAfter(2 * time.Second); !runs.Has("db2", "first") {
			t.Errorf("after the first replies: %v", runs)
		}

		cluster.run = "second"
		if err := holder.renew(t.Context(), &threeNodeLease, true); err != nil {
			t.Fatal(err)
		}
		if runs := reportedAfter(500 * time.Millisecond); runs == nil || runs.Has("db2", "second") {
			t.Errorf("with a probe from before the restart: %v", runs)
		}
		if runs := reportedAfter(time.Second); !runs.Has("db2", "second") {
			t.Errorf("with a later probe: %v", runs)
		}
	})
}

func TestVoterKeepsRunsOnlyForGTIDsThatIncludeTheirs(t *testing.T) {
	earlier := &model.LastSeen{Executed: "0-1-5", EarlierRuns: state.NodeRuns{"db2": "a", "db3": "b"}}
	for name, c := range map[string]struct {
		next model.LastSeen
		want state.NodeRuns
	}{
		"a new holder":       {model.LastSeen{Executed: "0-1-6", EarlierRuns: state.NodeRuns{}}, earlier.EarlierRuns},
		"a restart":          {model.LastSeen{Executed: "0-1-6", EarlierRuns: state.NodeRuns{"db2": "c"}}, state.NodeRuns{"db2": "c", "db3": "b"}},
		"a delayed renewal":  {model.LastSeen{Executed: "0-1-4", EarlierRuns: state.NodeRuns{}}, state.NodeRuns{}},
		"the former release": {model.LastSeen{Executed: "0-1-6"}, nil},
	} {
		got := withEarlierKnowledge(&c.next, earlier).EarlierRuns
		if !maps.Equal(got, c.want) || (got == nil) != (c.want == nil) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
