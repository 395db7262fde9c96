package watchdog

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"

	"resilver/config"
	"resilver/watchdog/state"
)

// formerLoop is the collaborators of a loop beside a former primary.
type formerLoop struct {
	Healer
	Leases
	view    state.View
	lease   LeaseState
	obs     state.Observation
	confirm error
	copying *state.Progress
	close   func() error
	closed  int
}

func (f *formerLoop) Progress() *state.Progress                 { return f.copying }
func (f *formerLoop) Last() Record                              { return Record{} }
func (f *formerLoop) LeftClosed(string) string                  { return "" }
func (f *formerLoop) Wiped() *Wiped                             { return nil }
func (f *formerLoop) State() LeaseState                         { return f.lease }
func (f *formerLoop) Confirm(context.Context) error             { return f.confirm }
func (f *formerLoop) View() state.View                          { return f.view }
func (f *formerLoop) Publish(state.Report)                      {}
func (f *formerLoop) Observe(context.Context) state.Observation { return f.obs }

func (f *formerLoop) loop(p Policy) *Loop {
	p.Fresh = broken().Policy.Fresh
	return &Loop{o: LoopOptions{Node: "db1", Policy: fixed(p), Limits: fixed(state.Limits{}), Cluster: f, Leases: f, Healer: f, Prober: f, Logger: slog.New(slog.DiscardHandler),
		Close: func(context.Context, bool) error { f.closed++; return f.close() }}}
}

// look is one look of the loop, and the end of what it began.
func (f *formerLoop) look(t *testing.T, l *Loop) state.Diagnosis {
	t.Helper()
	var attempts sync.WaitGroup
	l.assess(f.obs, nil, now)
	l.closeFormer(t.Context(), &attempts)
	attempts.Wait()
	return l.Diagnosis()
}

func TestFormerPrimaryIsClosedAtTheSecondLook(t *testing.T) {
	for name, c := range map[string]struct {
		but  func(f *formerLoop, p *Policy)
		want int // closed so often in three looks
	}{
		"closed":           {func(*formerLoop, *Policy) {}, 1},
		"leave":            {func(_ *formerLoop, p *Policy) { p.FormerPrimary = config.FormerLeave }, 0},
		"observe":          {func(_ *formerLoop, p *Policy) { p.Mode = config.ModeObserve }, 0},
		"not confirmed":    {func(f *formerLoop, _ *Policy) { f.confirm = ErrNoQuorum }, 0},
		"it cannot be yet": {func(f *formerLoop, _ *Policy) { f.close = func() error { return errors.New("locked") } }, 2},
		"a rebuild has it": {func(f *formerLoop, _ *Policy) { f.copying = &state.Progress{} }, 0},
		"being promoted":   {func(f *formerLoop, _ *Policy) { f.obs.Opened = true }, 0},
	} {
		f := &formerLoop{}
		f.view, f.lease, f.obs = returned()
		f.close = func() error { f.obs.ReadOnly, f.obs.SuperReadOnly = true, true; return nil }
		p := Policy{Policy: config.Policy{FormerPrimary: config.FormerClose}}
		c.but(f, &p)
		l := f.loop(p)
		if f.look(t, l); f.closed > 0 {
			t.Errorf("%s: closed at the first look", name)
		}
		f.look(t, l)
		d := f.look(t, l)
		if f.closed != c.want {
			t.Errorf("%s: closed %d times, want %d", name, f.closed, c.want)
		}
		if says := d.Reason == state.FormerPrimary && d.Detail != "" && d.Cure != ""; says == f.obs.Opened {
			t.Errorf("%s: it says %+v", name, d)
		}
	}
}

// TestPromotedBetweenTheLooks: what is found right before closing counts.
func TestPromotedBetweenTheLooks(t *testing.T) {
	f := &formerLoop{}
	f.view, f.lease, f.obs = returned()
	l := f.loop(Policy{Policy: config.Policy{FormerPrimary: config.FormerClose}})
	l.assess(f.obs, nil, now)
	f.obs.Opened = true
	if err := l.closeNow(t.Context()); err != nil || f.closed > 0 {
		t.Errorf("closed %d times, %v", f.closed, err)
	}
}

// TestPromotedRightAfterItWasClosed: no look has seen it closed.
func TestPromotedRightAfterItWasClosed(t *testing.T) {
	f := &formerLoop{}
	f.view, f.lease, f.obs = returned()
	f.close = func() error { return nil }
	l := f.loop(Policy{Policy: config.Policy{FormerPrimary: config.FormerClose}})
	f.look(t, l)
	f.look(t, l)
	f.obs.Opened = true
	f.look(t, l)
	if r := l.Report(); f.closed != 1 || !r.Promoted {
		t.Errorf("closed %d times, and it reports %+v", f.closed, r)
	}
}

func (*formerLoop) Waiting() string { return "" }

func (*formerLoop) WeighCopy(context.Context, string, Wish, state.State) Decision { return Decision{} }

func (*formerLoop) Tend(context.Context, Decision) error { return nil }
