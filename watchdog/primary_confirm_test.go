package watchdog

import (
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// primaryLoop is the loop of db1, the group's primary.
func primaryLoop() (*formerLoop, *Loop) {
	f := &formerLoop{view: agreed(), obs: state.Observation{Reachable: true, ServerUUID: "uuid-db1", StartedAt: now}}
	f.view.Self = "db1"
	return f, f.loop(Policy{})
}

// answers is one look, and what /primary says after it.
func (f *formerLoop) answers(t *testing.T, l *Loop) string {
	t.Helper()
	var attempts sync.WaitGroup
	f.obs.At = time.Now()
	l.assess(f.obs, nil, now)
	l.confirm(t.Context(), &attempts)
	attempts.Wait()
	s := l.Serving()
	return s.NotPrimary()
}

// TestPrimaryIsConfirmedAfterAStart: of mysqld, not of the sidecar alone. A server that
// lets nobody in may have been started, too.
func TestPrimaryIsConfirmedAfterAStart(t *testing.T) {
	f, l := primaryLoop()
	if no := f.answers(t, l); no != "" {
		t.Fatalf("a majority answers: %s", no)
	}
	f.confirm = ErrNoQuorum
	if no := f.answers(t, l); no != "" {
		t.Errorf("the majority is lost later: %s", no)
	}
	f.obs.StartedAt = now.Add(time.Minute)
	if no := f.answers(t, l); !strings.Contains(no, "no quorum") {
		t.Errorf("and mysqld is started: %q", no)
	}
	again, err := NewLoop(LoopOptions{Node: "db1", Interval: 1, Timeout: 1, Prober: f, Cluster: f, Leases: f, Healer: f, Logger: l.o.Logger, Policy: l.o.Policy, Limits: l.o.Limits,
		Gatherer: struct{ Gatherer }{}, Curer: struct{ Curer }{}, Confirmed: now, Remembered: state.Observation{At: now, Reachable: true, ServerUUID: "uuid-db1", StartedAt: now}})
	if err != nil {
		t.Fatal(err)
	}
	f.obs = state.Observation{Trouble: state.TroubleFull}
	if no := f.answers(t, again); !strings.Contains(no, "no quorum") {
		t.Errorf("a full server, whose start nobody can tell: %q", no)
	}
	f.obs = state.Observation{Reachable: true, ServerUUID: "uuid-db1", StartedAt: now}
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
		"its own sidecar has opened it":  {func(f *formerLoop) { f.obs.Opened, l.o.Reopened = true, fixed(f.obs.StartedAt) }, "db2"},
		"another was opened":             {func(*formerLoop) {}, "db2"},
		"one had been open for long":     {func(f *formerLoop) { change(f.view, "db2", func(n *state.NodeView) { n.Open = 1e6 }) }, ""},
		"none was":                       {func(f *formerLoop) { f.view = agreed() }, ""},
		"it never stopped":               {func(f *formerLoop) { f.obs.StartedAt = now }, ""},
		"it came back long ago":          {func(f *formerLoop) { f.obs.StartedAt = time.Now().Add(-time.Hour) }, ""},
		"a statement has opened it, too": {func(f *formerLoop) { f.obs.Opened = true }, ""},
	} {
		var f *formerLoop
		f, l = primaryLoop()
		f.answers(t, l)
		l.assess(state.Observation{At: time.Now(), Trouble: state.TroubleDown}, nil, now)
		f.obs.StartedAt = time.Now().Add(5 * time.Second)
		promote(f.view, "db2")
		change(f.view, "db2", func(n *state.NodeView) { n.Open = 1e-9 })
		if c.but(f); !strings.Contains(f.answers(t, l), c.want) || c.want == "" && f.answers(t, l) != "" {
			t.Errorf("%s: %q, want %q", name, f.answers(t, l), c.want)
		}
	}
}

// TestPromotionOutlivesTheSidecar: one that was started again since the server was closed.
func TestPromotionOutlivesTheSidecar(t *testing.T) {
	for _, closed := range []bool{true, false} {
		f, old := primaryLoop()
		f.lease.Former = []string{"uuid-db1"}
		promote(f.view, "db2")
		f.view.Primary = &state.PrimaryRecord{Node: "db2", Server: "uuid-db2"}
		l, err := NewLoop(LoopOptions{Node: "db1", Interval: 1, Timeout: 1, Prober: f, Cluster: f, Leases: f, Healer: f, Logger: old.o.Logger, Policy: old.o.Policy, Limits: old.o.Limits,
			Gatherer: struct{ Gatherer }{}, Curer: struct{ Curer }{}, Remembered: state.Observation{At: now, Reachable: true, ServerUUID: "uuid-db1", ReadOnly: closed}})
		if err != nil {
			t.Fatal(err)
		}
		f.obs.Opened = true
		if l.assess(f.obs, nil, now); l.Report().Promoted != closed {
			t.Errorf("closed when it was last seen: %t, promoted: %t", closed, !closed)
		}
	}
}
