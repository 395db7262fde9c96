package watchdog

import (
	"context"
	"slices"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// observedOnly is a Gatherer that knows nothing but the local server.
type observedOnly struct{ *fakeCollaborators }

func (g observedOnly) GatherFacts(context.Context, state.View, policy.RebuildRequest) policy.Facts {
	return policy.Facts{Self: g.obs}
}
func (observedOnly) PendingCopyID() string { return "" }

// A manual rebuild is cancelled if its cause is a dead server and replication runs again.
// So a server that was restarted just before the request must not be recorded as dead.
func TestManualRebuildRightAfterRestart(t *testing.T) {
	running := state.ThreadStatus{Running: state.ThreadRunning}
	down := state.Observation{At: Now, Failure: state.FailureDown}
	restarted := state.Observation{
		At: Now, Reachable: true, Flavor: "mysql", ServerUUID: "uuid-db2", ReadOnly: true,
		Sources: []state.SourceStatus{{UUID: "uuid-db1", Receiver: running, Applier: running}},
	}

	for name, c := range map[string]struct {
		server   state.Observation
		wantDead bool
	}{
		"restarted since the last probe": {server: restarted, wantDead: false},
		"still down":                     {server: down, wantDead: true},
	} {
		f := &fakeCollaborators{view: Cluster(), lease: model.ConsensusState{Quorum: true}}
		l := f.newLoop(Broken().Policy)
		l.opts.Node, l.opts.Gatherer, l.opts.Healer = "db2", observedOnly{f}, observedOnly{f}
		l.assess(down, nil, Now)

		f.obs = c.server
		_, order := l.Evaluate(t.Context(), policy.RebuildRequest{Manual: true})

		if order.Cause.State().Is(state.Dead) != c.wantDead {
			t.Errorf("%s: the recorded cause is %s", name, order.Cause.Message())
		}
	}
}

func TestRebuildOfADeadServerWhoseProbesTimeOut(t *testing.T) {
	f := &fakeCollaborators{view: Cluster(), lease: model.ConsensusState{Quorum: true}}
	l := f.newLoop(Broken().Policy)
	l.opts.Node, l.opts.Healer = "db2", observedOnly{f}
	l.opts.Gatherer = &listingsRecorder{facts: policy.Facts{
		Self: state.Observation{Failure: state.FailureDown},
		Down: &policy.DownServer{Dead: NoProblem},
	}}
	f.obs = state.Observation{At: Now, Failure: state.FailureHung}
	l.assess(f.obs, nil, Now)

	if _, plan := l.Evaluate(t.Context(), policy.RebuildRequest{Manual: true}); plan.Cause.Class != state.ClassUnreachable {
		t.Errorf("the recorded cause is %+v", plan.Cause)
	}
}

// electionDuringFacts is a Gatherer during whose queries the Raft leader gives up the leadership.
type electionDuringFacts struct{ observedOnly }

func (g electionDuringFacts) GatherFacts(ctx context.Context, view state.View, req policy.RebuildRequest) policy.Facts {
	g.lease.Quorum = false
	return g.observedOnly.GatherFacts(ctx, view, req)
}

func TestManualRequestOutlastsAnElectionDuringItsChecks(t *testing.T) {
	f := &fakeCollaborators{view: Cluster(), lease: model.ConsensusState{Quorum: true}}
	l := f.newLoop(Broken().Policy)
	l.opts.Node, l.opts.Healer, l.opts.Gatherer = "db2", observedOnly{f}, electionDuringFacts{observedOnly{f}}
	l.opts.AwaitElection = func(context.Context) { f.lease.Quorum = true }

	decision, _ := l.Evaluate(t.Context(), policy.RebuildRequest{Manual: true})
	if !slices.ContainsFunc(decision.Guards, func(g model.Guard) bool { return g.ID == "lease" && g.Verdict == model.Pass }) {
		t.Errorf("the lease guard did not pass: %+v", model.Failing(decision.Guards))
	}
}

// The Raft leader opens the circuit breaker if a node requests the lease for the fault that it was just healed of.
func TestRebuildRightAfterRowRepair(t *testing.T) {
	const failed = "0-1-7"
	replica := func(applier state.ThreadStatus) state.Observation {
		return state.Observation{
			At: Now, Reachable: true, Flavor: "mariadb", ServerUUID: "uuid-db2", ReadOnly: true,
			Sources: []state.SourceStatus{{UUID: "uuid-db1", Receiver: state.ThreadStatus{Running: state.ThreadRunning}, Applier: applier}},
		}
	}
	broken := replica(state.ThreadStatus{Running: state.ThreadStopped, Errno: 1032, GTID: failed})

	for name, c := range map[string]struct {
		server   state.Observation
		wantGTID string
	}{
		"repaired since the last probe": {server: replica(state.ThreadStatus{Running: state.ThreadRunning})},
		"still broken":                  {server: broken, wantGTID: failed},
	} {
		for _, manual := range []bool{true, false} {
			f := &fakeCollaborators{view: Cluster(), lease: model.ConsensusState{Quorum: true}}
			l := f.newLoop(Broken().Policy)
			l.opts.Node, l.opts.Gatherer, l.opts.Healer = "db2", observedOnly{f}, observedOnly{f}
			l.assess(broken, nil, Now)

			f.obs = c.server
			_, plan := l.Evaluate(t.Context(), policy.RebuildRequest{Manual: manual})

			if plan.Cause.GTID != c.wantGTID {
				t.Errorf("%s, manual %t: the recorded cause is %+v", name, manual, plan.Cause)
			}
		}
	}
}

// listingsRecorder is a Gatherer that notes which listings it was asked for.
type listingsRecorder struct {
	facts policy.Facts
	asked []policy.Listings
}

func (g *listingsRecorder) GatherFacts(_ context.Context, _ state.View, req policy.RebuildRequest) policy.Facts {
	g.asked = append(g.asked, req.Listings)
	return g.facts
}

// A row repair starts without listing all tables. A decision to clone needs the current lists.
func TestRowRepairDoesNotWaitForListings(t *testing.T) {
	for name, c := range map[string]struct {
		repair policy.CheckResult
		want   []policy.Listings
	}{
		"repairable": {NoProblem, []policy.Listings{policy.ListingsRecorded}},
		"blocked":    {policy.CheckResultOf("no privileges", nil), []policy.Listings{policy.ListingsRecorded, policy.ListingsCurrent}},
	} {
		gatherer := &listingsRecorder{facts: *Broken().Facts}
		gatherer.facts.Repair = c.repair
		gatherer.facts.Self.Sources[0].AutoPosition = true
		gatherer.facts.Self.Sources[0].Applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: 1032}
		f := &fakeCollaborators{view: Cluster(), lease: model.ConsensusState{Quorum: true}}
		l := f.newLoop(Broken().Policy)
		l.opts.Node, l.opts.Gatherer, l.opts.Healer = "db2", gatherer, observedOnly{f}
		f.obs = gatherer.facts.Self
		l.assess(f.obs, nil, Now)

		l.Evaluate(t.Context(), policy.RebuildRequest{})

		if !slices.Equal(gatherer.asked, c.want) {
			t.Errorf("%s: asked for listings %v, want %v", name, gatherer.asked, c.want)
		}
	}
}

func TestPromotionEndsTheBackoff(t *testing.T) {
	for role, ends := range map[state.Role]bool{state.RoleReplica: false, state.RolePrimary: true} {
		l := &Loop{notBefore: Now.Add(time.Hour)}
		l.state.Role = role
		l.claimAttempt(model.Decision{Remedy: state.RemedyNone}, Now)
		if l.notBefore.IsZero() != ends {
			t.Errorf("as a %s, the backoff lasts until %s", role, l.notBefore)
		}
	}
}
