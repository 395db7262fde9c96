package watchdog

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"resilver/config"
	"resilver/healing/topology/role"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// formerLoop is the collaborators of a loop beside a former primary.
type formerLoop struct {
	Healer
	model.Leases
	view    state.View
	lease   model.ConsensusState
	obs     state.Observation
	confirm error
	copying *state.Progress
	close   func() error
	closed  int
}

func (f *formerLoop) Progress() *state.Progress                 { return f.copying }
func (f *formerLoop) Last() model.Record                        { return model.Record{} }
func (f *formerLoop) LeftOfflineBy(string) string               { return "" }
func (f *formerLoop) Wiped() *model.Wiped                       { return nil }
func (f *formerLoop) State() model.ConsensusState               { return f.lease }
func (f *formerLoop) ReadBarrier(context.Context) error         { return f.confirm }
func (f *formerLoop) View() state.View                          { return f.view }
func (f *formerLoop) Publish(state.Report)                      {}
func (f *formerLoop) Observe(context.Context) state.Observation { return f.obs }

func (f *formerLoop) loop(p policy.Policy) *Loop {
	p.MaxReportAge = Broken().Policy.MaxReportAge
	opts := LoopOptions{Node: "db1", Policy: Fixed(p), Limits: Fixed(state.Limits{}), Cluster: f, Leases: f, Healer: f, Prober: f, Logger: slog.New(slog.DiscardHandler)}
	enforcer := addRoleParts(&opts, func(context.Context, bool) error { f.closed++; return f.close() })
	l := &Loop{opts: opts}
	enforcer.Loop = l
	return l
}

// addRoleParts completes opts with the real enforcer and confirmer. The caller sets the enforcer's Loop.
// The recorded primary always answers that it is writable.
func addRoleParts(opts *LoopOptions, setReadOnly func(context.Context, bool) error) *role.ReadOnlyEnforcer {
	enforcer := &role.ReadOnlyEnforcer{
		Node:        opts.Node,
		Consensus:   opts.Leases,
		Policy:      opts.Policy,
		View:        opts.Cluster.View,
		Rebuild:     opts.Healer.Progress,
		SetReadOnly: setReadOnly,
		Exclusively: func(ctx context.Context, do func(context.Context) error) error { return do(ctx) },
		PeerState: func(context.Context, string) (model.PeerState, error) {
			return model.PeerState{Observation: state.Observation{Reachable: true, ServerUUID: opts.Leases.State().Primary.ServerUUID}}, nil
		},
		PeerTimeout: time.Second,
		Logger:      opts.Logger,
	}
	opts.Enforcer = enforcer
	opts.Confirmer = role.NewConfirmer(role.ConfirmerOptions{Consensus: opts.Leases, Logger: opts.Logger})
	return enforcer
}

// look is one look of the loop, and the end of what it began.
func (f *formerLoop) look(t *testing.T, l *Loop) state.Diagnosis {
	t.Helper()
	var attempts sync.WaitGroup
	l.assess(f.obs, nil, Now)
	l.opts.Enforcer.Enforce(t.Context(), &attempts)
	attempts.Wait()
	return l.Diagnosis()
}

func TestFormerPrimaryIsClosedAtTheSecondLook(t *testing.T) {
	for name, c := range map[string]struct {
		but  func(f *formerLoop, p *policy.Policy)
		want int // closed so often in three looks
	}{
		"closed":           {func(*formerLoop, *policy.Policy) {}, 1},
		"leave":            {func(_ *formerLoop, p *policy.Policy) { p.FormerPrimary = config.FormerPrimaryLeave }, 0},
		"observe":          {func(_ *formerLoop, p *policy.Policy) { p.Mode = config.ModeObserve }, 0},
		"not confirmed":    {func(f *formerLoop, _ *policy.Policy) { f.confirm = model.ErrNoQuorum }, 0},
		"it cannot be yet": {func(f *formerLoop, _ *policy.Policy) { f.close = func() error { return errors.New("locked") } }, 2},
		"a rebuild has it": {func(f *formerLoop, _ *policy.Policy) { f.copying = &state.Progress{} }, 0},
		"being promoted":   {func(f *formerLoop, _ *policy.Policy) { f.obs.MadeWritable = true }, 0},
	} {
		f := &formerLoop{}
		f.view, f.lease, f.obs = FormerPrimaryReturned()
		f.close = func() error { f.obs.ReadOnly, f.obs.SuperReadOnly = true, true; return nil }
		p := policy.Policy{Policy: config.Policy{FormerPrimary: config.FormerPrimaryReadOnly}}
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
		if says := d.Reason == state.FormerPrimary && d.Detail != "" && d.Hint != ""; says == f.obs.MadeWritable {
			t.Errorf("%s: it says %+v", name, d)
		}
	}
}

// TestPromotedBetweenTheLooks: what is found right before closing counts.
func TestPromotedBetweenTheLooks(t *testing.T) {
	f := &formerLoop{}
	f.view, f.lease, f.obs = FormerPrimaryReturned()
	l := f.loop(policy.Policy{Policy: config.Policy{FormerPrimary: config.FormerPrimaryReadOnly}})
	f.look(t, l)
	l.assess(f.obs, nil, Now)
	f.obs.MadeWritable = true

	var tasks sync.WaitGroup
	l.opts.Enforcer.Enforce(t.Context(), &tasks)
	tasks.Wait()
	if failure := l.opts.Enforcer.Outlook().Quoted; failure != "" || f.closed > 0 {
		t.Errorf("closed %d times, %v", f.closed, failure)
	}
}

// TestPromotedRightAfterItWasClosed: no look has seen it closed.
func TestPromotedRightAfterItWasClosed(t *testing.T) {
	f := &formerLoop{}
	f.view, f.lease, f.obs = FormerPrimaryReturned()
	f.close = func() error { return nil }
	l := f.loop(policy.Policy{Policy: config.Policy{FormerPrimary: config.FormerPrimaryReadOnly}})
	f.look(t, l)
	f.look(t, l)
	f.obs.MadeWritable = true
	f.look(t, l)
	if r := l.Report(); f.closed != 1 || !r.Promoted {
		t.Errorf("closed %d times, and it reports %+v", f.closed, r)
	}
}

func (*formerLoop) PendingCopyID() string { return "" }

func (*formerLoop) EvaluatePendingCopy(context.Context, string, policy.RebuildRequest, state.State) model.Decision {
	return model.Decision{}
}

func (*formerLoop) MaintainPendingCopy(context.Context, model.Decision) error { return nil }
