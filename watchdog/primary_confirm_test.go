package watchdog

import (
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/healing/topology/role"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// primaryLoop returns the loop of db1, the recorded primary.
func primaryLoop() (*fakeCollaborators, *Loop) {
	f := &fakeCollaborators{view: ClusterWithRecordedPrimary(), obs: state.Observation{Reachable: true, ServerUUID: "uuid-db1", StartedAt: Now}}
	f.view.Self = "db1"
	return f, f.newLoop(policy.Policy{})
}

// primaryCheck runs one iteration of the loop, and returns the result of /primary afterwards.
func (f *fakeCollaborators) primaryCheck(t *testing.T, l *Loop) string {
	t.Helper()
	var attempts sync.WaitGroup
	f.obs.At = time.Now()
	l.assess(f.obs, nil, Now)
	l.confirmPrimary(t.Context(), &attempts)
	attempts.Wait()
	s := l.Serving()
	return s.WhyNotPrimary()
}

// TestPrimaryIsConfirmedAfterAStart covers a start of mysqld, not only of the sidecar. A server that rejects all logins
// may also have restarted.
func TestPrimaryIsConfirmedAfterAStart(t *testing.T) {
	f, l := primaryLoop()
	if no := f.primaryCheck(t, l); no != "" {
		t.Fatalf("a majority answers: %s", no)
	}
	f.barrierErr = model.ErrNoQuorum
	if no := f.primaryCheck(t, l); no != "" {
		t.Errorf("the majority is lost later: %s", no)
	}
	f.obs.StartedAt = Now.Add(time.Minute)
	if no := f.primaryCheck(t, l); !strings.Contains(no, "no quorum") {
		t.Errorf("and mysqld is started: %q", no)
	}
	again, err := NewLoop(LoopOptions{Latest: pass.NewLatest(), Node: "db1", Interval: 1, Timeout: 1, Prober: f, Cluster: f, Leases: f, Healer: f, Logger: l.opts.Logger, Policy: l.opts.Policy, Limits: l.opts.Limits,
		Gatherer: struct{ Gatherer }{}, Remediator: struct{ model.Remediator }{},
		Enforcer: l.opts.Enforcer, Confirmer: role.NewConfirmer(role.ConfirmerOptions{Consensus: f, Saved: state.Run{ServerStart: state.StampOf(Now)}, Logger: l.opts.Logger}),
		SavedObservation: state.Observation{At: Now, Reachable: true, ServerUUID: "uuid-db1", StartedAt: Now}})
	if err != nil {
		t.Fatal(err)
	}
	f.obs = state.Observation{Failure: state.FailureFull}
	if no := f.primaryCheck(t, again); !strings.Contains(no, "no quorum") {
		t.Errorf("a full server, whose start nobody can tell: %q", no)
	}
	f.obs = state.Observation{Reachable: true, ServerUUID: "uuid-db1", StartedAt: Now}
	if no := f.primaryCheck(t, again); no != "" {
		t.Errorf("only the sidecar was started: %s", no)
	}
}

// TestRemovedPrimary covers a primary that was removed from the cluster, and so does not learn that there is a new one.
func TestRemovedPrimary(t *testing.T) {
	f, l := primaryLoop()
	f.primaryCheck(t, l)
	f.lease.Refused = "db1 was removed"
	if no := f.primaryCheck(t, l); !strings.Contains(no, "removed") {
		t.Errorf("it still takes writes: %q", no)
	}
}

// TestReturnedPrimaryYieldsToManualPromotion checks that it gets no clients while another server is writable by a
// statement, even though the record still names it.
func TestReturnedPrimaryYieldsToManualPromotion(t *testing.T) {
	var l *Loop
	for name, c := range map[string]struct {
		but  func(f *fakeCollaborators)
		want string
	}{
		"its own sidecar has made it writable": {func(f *fakeCollaborators) {
			f.obs.MadeWritable, l.opts.Facts = true, Fixed(pass.Facts{WritableRestoredFor: f.obs.Run()})
		}, "db2"},
		"another was made writable":             {func(*fakeCollaborators) {}, "db2"},
		"one had been writable for long":        {func(f *fakeCollaborators) { Change(f.view, "db2", func(n *state.NodeView) { n.WritableSeconds = 1e6 }) }, ""},
		"none was":                              {func(f *fakeCollaborators) { f.view = ClusterWithRecordedPrimary() }, ""},
		"it never stopped":                      {func(f *fakeCollaborators) { f.obs.StartedAt = Now }, ""},
		"it came back long ago":                 {func(f *fakeCollaborators) { f.obs.StartedAt = time.Now().Add(-time.Hour) }, ""},
		"a statement has made it writable, too": {func(f *fakeCollaborators) { f.obs.MadeWritable = true }, ""},
	} {
		var f *fakeCollaborators
		f, l = primaryLoop()
		f.primaryCheck(t, l)
		l.assess(state.Observation{At: time.Now(), Failure: state.FailureDown}, nil, Now)
		f.obs.StartedAt = time.Now().Add(5 * time.Second)
		Promote(f.view, "db2")
		Change(f.view, "db2", func(n *state.NodeView) { n.WritableSeconds = 1e-9 })
		if c.but(f); !strings.Contains(f.primaryCheck(t, l), c.want) || c.want == "" && f.primaryCheck(t, l) != "" {
			t.Errorf("%s: %q, want %q", name, f.primaryCheck(t, l), c.want)
		}
	}
}

// TestPromotionIsNoticedAfterSidecarRestart restarts the sidecar after it has set the server read-only.
func TestPromotionIsNoticedAfterSidecarRestart(t *testing.T) {
	for _, closed := range []bool{true, false} {
		f, old := primaryLoop()
		f.lease.FormerPrimaries = []string{"uuid-db1"}
		Promote(f.view, "db2")
		f.view.Primary = &state.PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2"}
		l, err := NewLoop(LoopOptions{Latest: pass.NewLatest(), Node: "db1", Interval: 1, Timeout: 1, Prober: f, Cluster: f, Leases: f, Healer: f, Logger: old.opts.Logger, Policy: old.opts.Policy, Limits: old.opts.Limits,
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
