package role

import (
	"strings"
	"testing"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// If the primary needs more acknowledgements than the cluster has replicas, the semi-sync guard passes
// even though no sidecar has seen the primary since it started.
func TestUnseenPrimaryIsNotFailedOverAsLossless(t *testing.T) {
	lease := &state.PrimaryLease{
		Members:  []string{"db1", "db2", "db3"},
		SemiSync: map[string]string{"wait_for_replica_count": "3", "timeout": "3600000"},
	}
	plan := &failoverPlan{
		record:    &state.PrimaryRecord{Node: "db1", Lease: lease},
		dataNodes: lease.Members,
		ranking:   promotion.Ranking{{Node: promotion.Node{Name: "db2"}}, {Node: promotion.Node{Name: "db3"}}},
	}

	if plan.semiSyncPreventsLoss() {
		t.Error("the failover counts as lossless without evidence")
	}
}

func TestRunsDecideWhetherAcknowledgementsAreKnown(t *testing.T) {
	now := time.Now()
	started := state.StampOf(now.Add(-time.Hour)) // a wrong clock has given every run this start time
	current, former := state.NodeRuns{"db2": "current"}, state.NodeRuns{"db2": "former"}
	managed := func(run state.RunID) *state.ManagedSemiSync {
		return &state.ManagedSemiSync{Acknowledgers: []state.Acknowledger{{Node: "db2", Run: state.Run{RunID: run, ServerStart: started}}}}
	}

	for name, c := range map[string]struct {
		record state.PrimaryRecord
		runs   state.NodeRuns  // of the last report
		other  *model.LastSeen // an older report, which another node has
		known  bool
	}{
		"read after the start":              {runs: current, known: true},
		"read before the restart":           {runs: former},
		"not heard of":                      {runs: state.NodeRuns{}},
		"recorded":                          {record: state.PrimaryRecord{SemiSync: managed("current")}, runs: former, known: true},
		"recorded before the restart":       {record: state.PrimaryRecord{SemiSync: managed("former")}, runs: former},
		"recorded by the former release":    {record: state.PrimaryRecord{SemiSync: managed("")}, runs: former, known: true},
		"running since the promotion":       {record: state.PrimaryRecord{PromotedGTIDs: "0-1-2", EarlierRuns: current}, runs: former, known: true},
		"named in an earlier report":        {runs: former, other: &model.LastSeen{Ago: time.Minute, Executed: "0-1-4", EarlierRuns: current}, known: true},
		"named in a report with more GTIDs": {runs: former, other: &model.LastSeen{Ago: time.Minute, Executed: "0-1-6", EarlierRuns: current}},
	} {
		db2 := &model.FailoverStatus{Liveness: model.Liveness{Last: &model.LastSeen{Executed: "0-1-5", EarlierRuns: c.runs}}}
		db2.Observation = state.Observation{Reachable: true, At: now, RunID: "current", StartedAt: started.Time}
		plan := &failoverPlan{
			record:   &c.record,
			ranking:  promotion.Ranking{{Node: nodeOf("db2", db2)}},
			replicas: map[string]*model.FailoverStatus{"db2": db2},
			arbiters: map[string]*model.FailoverStatus{"arb": {Liveness: model.Liveness{Last: c.other}}},
		}
		if known := plan.acksAreKnown("db2"); known != c.known {
			t.Errorf("%s: known = %t", name, known)
		}
	}
}

func TestClocksDecideForEvidenceWithoutRuns(t *testing.T) {
	now := time.Now()
	for name, report := range map[string]func(p *failoverPlan, readAt state.Stamp){
		"a renewal of an earlier release": func(p *failoverPlan, readAt state.Stamp) {
			p.replicas["db2"].Liveness.Last = &model.LastSeen{Ago: now.Sub(readAt.Time)}
		},
		"a delayed renewal": func(p *failoverPlan, readAt state.Stamp) {
			p.replicas["db2"].Liveness.Last = &model.LastSeen{GTIDsReadAt: state.NodeTimes{"db2": readAt}}
		},
		"a primary that steps down with its clock ahead": func(p *failoverPlan, readAt state.Stamp) {
			p.record.RoleChange = &state.RoleChange{Stage: state.StageLeaseExpiring, StepDown: &state.StepDown{
				At:     state.StampOf(readAt.Add(time.Hour)),
				Server: &state.StepDownServer{ReadAt: state.NodeTimes{"db2": readAt}},
			}}
		},
		"a primary that steps down with an earlier position": func(p *failoverPlan, readAt state.Stamp) {
			p.record.RoleChange = &state.RoleChange{Stage: state.StageLeaseExpiring, StepDown: &state.StepDown{
				At:     state.StampOf(now),
				Server: &state.StepDownServer{CommittedOlderBy: now.Sub(readAt.Time)},
			}}
		},
		"a replica that booted with its clock behind": func(p *failoverPlan, readAt state.Stamp) {
			p.replicas["db2"].Liveness.Last = &model.LastSeen{Ago: now.Sub(readAt.Time)}
			p.replicas["db2"].HostUptime = 2 * time.Minute
			p.ranking[0].Observation.StartedAt = now.Add(-time.Hour)
		},
		"a promotion before every sidecar restarted": func(p *failoverPlan, readAt state.Stamp) {
			p.record.Since = readAt
			p.record.RoleChange = &state.RoleChange{Stage: state.StagePromoting, Position: "0-1-1"}
		},
	} {
		for age, wantKnown := range map[time.Duration]bool{time.Minute: true, 3 * time.Minute: false} {
			db2 := &model.FailoverStatus{}
			db2.Observation = state.Observation{Reachable: true, At: now, StartedAt: now.Add(-2 * time.Minute)}
			plan := &failoverPlan{
				record:   &state.PrimaryRecord{Node: "db1"},
				ranking:  promotion.Ranking{{Node: nodeOf("db2", db2)}},
				replicas: map[string]*model.FailoverStatus{"db2": db2},
			}
			report(plan, state.StampOf(now.Add(-age)))

			if known := plan.acksAreKnown("db2"); known != wantKnown {
				t.Errorf("%s, read %s ago: known = %t", name, age, known)
			}
		}
	}
}

func TestBlockedFailoverSaysToStartOnlyWhatIsDown(t *testing.T) {
	answer := func(obs state.Observation, reported state.ID) *model.FailoverStatus {
		report := state.Report{Conditions: []state.Condition{{ID: reported}}}
		return &model.FailoverStatus{PeerState: model.PeerState{Observation: obs, Report: report}}
	}
	for wantReason, c := range map[string]struct {
		db2 *model.FailoverStatus
		fix string
	}{
		"sidecar is unreachable": {nil, "start db2 or its sidecar, or restore the network; or "},
		"mysqld is down":         {answer(state.Observation{Failure: state.FailureDown}, state.ServerDown), "start mysqld on db2; or "},
		"still starting":         {answer(state.Observation{Failure: state.FailureDown}, state.NotListening), "wait until mysqld on db2 accepts connections; or "},
		"health check":           {answer(state.Observation{Failure: state.FailureOther}, state.ProbeFailed), "fix db2 as `resilver status` says; or "},
		"restarted":              {answer(state.Observation{Reachable: true}, state.Lagging), ""},
	} {
		plan := &failoverPlan{
			record:   &state.PrimaryRecord{Node: "db1", Lease: &state.PrimaryLease{SemiSync: map[string]string{}}},
			ranking:  promotion.Ranking{{Node: nodeOf("db2", c.db2)}},
			replicas: map[string]*model.FailoverStatus{},
		}
		if c.db2 != nil {
			plan.replicas["db2"] = c.db2
		}

		_, reason, hint := plan.checkAcknowledged()
		if !strings.Contains(reason, wantReason) || hint != "start db1; or "+c.fix+plan.loseHint() {
			t.Errorf("%s: %s -> %s", wantReason, reason, hint)
		}
	}
}

func TestSemiSyncThatWasSeenOffCountsUnlessProtectionBeganLater(t *testing.T) {
	for name, c := range map[string]struct {
		protectedFor *time.Duration
		active       bool
	}{
		"protection began after the probe":  {new(9 * time.Second), true},
		"protection began before the probe": {new(time.Minute), false},
		"no voter saw it begin":             {nil, false},
	} {
		liveness := model.Liveness{Last: &model.LastSeen{Ago: 10 * time.Second}, ProtectedFor: c.protectedFor}
		plan := &failoverPlan{
			record:   &state.PrimaryRecord{Node: "db1", SemiSync: &state.ManagedSemiSync{Guaranteed: 1}},
			replicas: map[string]*model.FailoverStatus{"db2": {Liveness: liveness}, "db3": {}},
		}
		if active := plan.semiSyncWasActive(); active != c.active {
			t.Errorf("%s: active is %t", name, active)
		}
	}
}
