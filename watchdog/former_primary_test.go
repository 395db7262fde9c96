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
	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// fakeCollaborators implements the dependencies of a Loop with fixed responses.
type fakeCollaborators struct {
	Healer
	model.Leases
	view          state.View
	lease         model.ConsensusState
	obs           state.Observation
	barrierErr    error
	progress      *state.Progress
	setReadOnly   func() error
	readOnlyCalls int
}

func (f *fakeCollaborators) Progress() *state.Progress                 { return f.progress }
func (f *fakeCollaborators) Last() model.Record                        { return model.Record{} }
func (f *fakeCollaborators) LeftOfflineBy(string) string               { return "" }
func (f *fakeCollaborators) Wiped() *model.Wiped                       { return nil }
func (f *fakeCollaborators) State() model.ConsensusState               { return f.lease }
func (f *fakeCollaborators) ReadBarrier(context.Context) error         { return f.barrierErr }
func (f *fakeCollaborators) View() state.View                          { return f.view }
func (f *fakeCollaborators) Publish(state.Report)                      {}
func (f *fakeCollaborators) Observe(context.Context) state.Observation { return f.obs }

func (f *fakeCollaborators) newLoop(p policy.Policy) *Loop {
	p.MaxReportAge = Broken().Policy.MaxReportAge
	opts := LoopOptions{Latest: pass.NewLatest(), Node: "db1", Policy: Fixed(p), Limits: Fixed(state.Limits{}), Cluster: f, Leases: f, Healer: f, Prober: f, Logger: slog.New(slog.DiscardHandler)}
	addRoleParts(&opts, func(context.Context, bool) error { f.readOnlyCalls++; return f.setReadOnly() })
	l := &Loop{opts: opts}
	return l
}

// assess does the first half of a pass, with the given probe.
func (l *Loop) assess(obs state.Observation, primary *state.PrimaryRecord, now time.Time) {
	l.assessSnapshot(new(l.takeSnapshot(obs, now)), primary)
}

// addRoleParts completes opts with the real enforcer and confirmer.
// The recorded primary always answers that it is writable.
func addRoleParts(opts *LoopOptions, setReadOnly func(context.Context, bool) error) {
	opts.Enforcer = &role.ReadOnlyEnforcer{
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
	opts.Confirmer = role.NewConfirmer(role.ConfirmerOptions{Consensus: opts.Leases, Logger: opts.Logger})
}

// runOnce runs one iteration of the loop, and waits for the actions that it starts.
func (f *fakeCollaborators) runOnce(t *testing.T, l *Loop) state.Diagnosis {
	t.Helper()
	var attempts sync.WaitGroup
	l.assess(f.obs, nil, Now)
	l.opts.Enforcer.Enforce(t.Context(), &attempts, l)
	attempts.Wait()
	return l.Diagnosis()
}

func TestFormerPrimaryIsSetReadOnlyAtTheSecondProbe(t *testing.T) {
	for name, c := range map[string]struct {
		but  func(f *fakeCollaborators, p *policy.Policy)
		want int // closed so often in three looks
	}{
		"closed":        {func(*fakeCollaborators, *policy.Policy) {}, 1},
		"leave":         {func(_ *fakeCollaborators, p *policy.Policy) { p.FormerPrimary = config.FormerPrimaryLeave }, 0},
		"observe":       {func(_ *fakeCollaborators, p *policy.Policy) { p.Mode = config.ModeObserve }, 0},
		"not confirmed": {func(f *fakeCollaborators, _ *policy.Policy) { f.barrierErr = model.ErrNoQuorum }, 0},
		"it cannot be yet": {func(f *fakeCollaborators, _ *policy.Policy) {
			f.setReadOnly = func() error { return errors.New("locked") }
		}, 2},
		"a rebuild has it": {func(f *fakeCollaborators, _ *policy.Policy) { f.progress = &state.Progress{} }, 0},
		"being promoted":   {func(f *fakeCollaborators, _ *policy.Policy) { f.obs.MadeWritable = true }, 0},
	} {
		f := &fakeCollaborators{}
		f.view, f.lease, f.obs = FormerPrimaryReturned()
		f.setReadOnly = func() error { f.obs.ReadOnly, f.obs.SuperReadOnly = true, true; return nil }
		p := policy.Policy{Policy: config.Policy{FormerPrimary: config.FormerPrimaryReadOnly}}
		c.but(f, &p)
		l := f.newLoop(p)
		if f.runOnce(t, l); f.readOnlyCalls > 0 {
			t.Errorf("%s: closed at the first look", name)
		}
		f.runOnce(t, l)
		d := f.runOnce(t, l)
		if f.readOnlyCalls != c.want {
			t.Errorf("%s: closed %d times, want %d", name, f.readOnlyCalls, c.want)
		}
		if says := d.Reason == state.FormerPrimary && d.Detail != "" && d.Hint != ""; says == f.obs.MadeWritable {
			t.Errorf("%s: it says %+v", name, d)
		}
	}
}

// TestPromotionBetweenProbesPreventsReadOnly checks that the state just before the change decides.
func TestPromotionBetweenProbesPreventsReadOnly(t *testing.T) {
	f := &fakeCollaborators{}
	f.view, f.lease, f.obs = FormerPrimaryReturned()
	l := f.newLoop(policy.Policy{Policy: config.Policy{FormerPrimary: config.FormerPrimaryReadOnly}})
	f.runOnce(t, l)
	l.assess(f.obs, nil, Now)
	f.obs.MadeWritable = true

	var tasks sync.WaitGroup
	l.opts.Enforcer.Enforce(t.Context(), &tasks, l)
	tasks.Wait()
	if failure := l.opts.Enforcer.FormerPrimaryCondition().Quoted; failure != "" || f.readOnlyCalls > 0 {
		t.Errorf("closed %d times, %v", f.readOnlyCalls, failure)
	}
}

// TestPromotionRightAfterReadOnlyIsNoticed covers the case that no probe saw the server read-only.
func TestPromotionRightAfterReadOnlyIsNoticed(t *testing.T) {
	f := &fakeCollaborators{}
	f.view, f.lease, f.obs = FormerPrimaryReturned()
	f.setReadOnly = func() error { return nil }
	l := f.newLoop(policy.Policy{Policy: config.Policy{FormerPrimary: config.FormerPrimaryReadOnly}})
	f.runOnce(t, l)
	f.runOnce(t, l)
	f.obs.MadeWritable = true
	f.runOnce(t, l)
	if r := l.Report(); f.readOnlyCalls != 1 || !r.Promoted {
		t.Errorf("closed %d times, and it reports %+v", f.readOnlyCalls, r)
	}
}

func (*fakeCollaborators) PendingCopyID() string { return "" }

func (*fakeCollaborators) EvaluatePendingCopy(context.Context, string, policy.RebuildRequest, state.State) model.Decision {
	return model.Decision{}
}

func (*fakeCollaborators) MaintainPendingCopy(context.Context, model.Decision) error { return nil }
