package watchdog

import (
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/healing/topology/role"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// primaryLoop is the loop of db1, the group's primary.
func primaryLoop() (*formerLoop, *Loop) {
	f := &formerLoop{view: ClusterWithRecordedPrimary(), obs: state.Observation{Reachable: true, ServerUUID: "uuid-db1", StartedAt: Now}}
	f.view.Self = "db1"
	return f, f.loop(policy.Policy{})
}

// answers is one look, and what /primary says after it.
func (f *formerLoop) answers(t *testing.T, l *Loop) string {
	t.Helper()
	var attempts sync.WaitGroup
	f.obs.At = time.Now()
	l.assess(f.obs, nil, Now)
	l.confirmPrimary(t.Context(), &attempts)
	attempts.Wait()
	s := l.Serving()
	return s.WhyNotPrimary()
}

// TestPrimaryIsConfirmedAfterAStart: of mysqld, not of the sidecar alone. A server that
// lets nobody in may have been started, too.
func TestPrimaryIsConfirmedAfterAStart(t *testing.T) {
	f, l := primaryLoop()
	if no := f.answers(t, l); no != "" {
		t.Fatalf("a majority answers: %s", no)
	}
	f.confirm = model.ErrNoQuorum
	if no := f.answers(t, l); no != "" {
		t.Errorf("the majority is lost later: %s", no)
	}
	f.obs.StartedAt = Now.Add(time.Minute)
	if no := f.answers(t, l); !strings.Contains(no, "no quorum") {
		t.Errorf("and mysqld is started: %q", no)
	}
	again, err := NewLoop(LoopOptions{Node: "db1", Interval: 1, Timeout: 1, Prober: f, Cluster: f, Leases: f, Healer: f, Logger: l.opts.Logger, Policy: l.opts.Policy, Limits: l.opts.Limits,
		Gatherer: struct{ Gatherer }{}, Remediator: struct{ model.Remediator }{},
		Enforcer: l.opts.Enforcer, Confirmer: role.NewConfirmer(role.ConfirmerOptions{Consensus: f, Saved: Now, Logger: l.opts.Logger}),
		SavedObservation: state.Observation{At: Now, Reachable: true, ServerUUID: "uuid-db1", StartedAt: Now}})
	if err != nil {
		t.Fatal(err)
	}
	f.obs = state.Observation{Failure: state.FailureFull}
	if no := f.answers(t, again); !strings.Contains(no, "no quorum") {
		t.Errorf("a full server, whose start nobody can tell: %q", no)
	}
	f.obs = state.Observation{Reachable: true, ServerUUID: "uuid-db1", StartedAt: Now}
	if no := f.answers(t, again); no != "" {
		t.Errorf("only the sidecar was started: %s", no)
	}
}

// TestRemovedPrimary: the others do not tell it that they have another one by now.
func TestRemovedPrimary(t *testing.T) {
	f, l := primaryLoop()
	f.answers(t, l)
	f.lease.Refused = "db1 was removed"
	if no := f.answers(t, l); !strings.Contains(no, "removed") {
		t.Errorf("it still takes writes: %q", no)
	}
}

// TestReturnedPrimaryGivesWay: no client is sent to one that has just come back while a statement
// has another server accept writes, though the record still names it.
func TestReturnedPrimaryGivesWay(t *testing.T) {
	var l *Loop
	for name, c := range map[string]struct {
		but  func(f *formerLoop)
		want string
	}{
		"its own sidecar has opened it":  {func(f *formerLoop) { f.obs.MadeWritable, l.opts.WritableRestoredFor = true, Fixed(f.obs.StartedAt) }, "db2"},
		"another was opened":             {func(*formerLoop) {}, "db2"},
		"one had been open for long":     {func(f *formerLoop) { Change(f.view, "db2", func(n *state.NodeView) { n.WritableSeconds = 1e6 }) }, ""},
		"none was":                       {func(f *formerLoop) { f.view = ClusterWithRecordedPrimary() }, ""},
		"it never stopped":               {func(f *formerLoop) { f.obs.StartedAt = Now }, ""},
		"it came back long ago":          {func(f *formerLoop) { f.obs.StartedAt = time.Now().Add(-time.Hour) }, ""},
		"a statement has opened it, too": {func(f *formerLoop) { f.obs.MadeWritable = true }, ""},
	} {
		var f *formerLoop
		f, l = primaryLoop()
		f.answers(t, l)
		l.assess(state.Observation{At: time.Now(), Failure: state.FailureDown}, nil, Now)
		f.obs.StartedAt = time.Now().Add(5 * time.Second)
		Promote(f.view, "db2")
		Change(f.view, "db2", func(n *state.NodeView) { n.WritableSeconds = 1e-9 })
		if c.but(f); !strings.Contains(f.answers(t, l), c.want) || c.want == "" && f.answers(t, l) != "" {
			t.Errorf("%s: %q, want %q", name, f.answers(t, l), c.want)
		}
	}
}

// TestPromotionOutlivesTheSidecar: one that was started again since the server was closed.
func TestPromotionOutlivesTheSidecar(t *testing.T) {
	for _, closed := range []bool{true, false} {
		f, old := primaryLoop()
		f.lease.FormerPrimaries = []string{"uuid-db1"}
		Promote(f.view, "db2")
		f.view.Primary = &state.PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2"}
		l, err := NewLoop(LoopOptions{Node: "db1", Interval: 1, Timeout: 1, Prober: f, Cluster: f, Leases: f, Healer: f, Logger: old.opts.Logger, Policy: old.opts.Policy, Limits: old.opts.Limits,
			Enforcer: old.opts.Enforcer, Confirmer: old.opts.Confirmer,
			Gatherer: struct{ Gatherer }{}, Remediator: struct{ model.Remediator }{}, SavedObservation: state.Observation{At: Now, Reachable: true, ServerUUID: "uuid-db1", ReadOnly: closed}})
		if err != nil {
			t.Fatal(err)
		}
		f.obs.MadeWritable = true
		if l.assess(f.obs, nil, Now); l.Report().Promoted != closed {
			t.Errorf("closed when it was last seen: %t, promoted: %t", closed, !closed)
		}
	}
}
