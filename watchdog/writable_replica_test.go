package watchdog

import (
	"sync"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func TestWritableReplicaIsSetReadOnly(t *testing.T) {
	for name, c := range map[string]struct {
		but            func(f *fakeCollaborators, p *policy.Policy)
		reported, sets bool
	}{
		"beside a leased primary": {func(*fakeCollaborators, *policy.Policy) {}, true, true},
		"no lease":                {func(f *fakeCollaborators, _ *policy.Policy) { f.lease.Primary.Lease = nil }, true, false},
		"paused":                  {func(f *fakeCollaborators, _ *policy.Policy) { f.lease.Pauses = []model.Pause{{}} }, true, false},
		"observe mode":            {func(_ *fakeCollaborators, p *policy.Policy) { p.Mode = config.ModeObserve }, true, false},
		"no quorum confirms":      {func(f *fakeCollaborators, _ *policy.Policy) { f.barrierErr = model.ErrNoQuorum }, true, false},
		"the primary is read-only": {func(f *fakeCollaborators, _ *policy.Policy) {
			n := f.view.Nodes[f.lease.Primary.Node]
			n.Writable = false
			f.view.Nodes[n.Node] = n
		}, true, false},
		"no source": {func(f *fakeCollaborators, _ *policy.Policy) { f.obs.Sources = nil }, false, false},
		"a switchover": {func(f *fakeCollaborators, _ *policy.Policy) {
			f.lease.Primary.RoleChange = &state.RoleChange{Stage: state.StageDemoting}
		}, false, false},
	} {
		f := &fakeCollaborators{}
		f.view, f.lease, f.obs = FormerPrimaryReturned()
		f.view.Primary = f.lease.Primary
		f.lease.Primary.Lease = &state.PrimaryLease{FailoverAfter: 10 * time.Second}
		running := state.ThreadStatus{Running: state.ThreadRunning}
		f.obs.MadeWritable, f.obs.Sources = true, []state.SourceStatus{{UUID: f.lease.Primary.ServerUUID, Receiver: running, Applier: running}}
		var p policy.Policy
		c.but(f, &p)
		l, set := f.newLoop(p), false
		f.setReadOnly = func() error {
			set = true
			return nil
		}
		var attempts sync.WaitGroup
		l.assess(f.obs, nil, Now)
		l.opts.Enforcer.Enforce(t.Context(), &attempts, l)
		attempts.Wait()
		if s := l.State(); s.Has(state.WritableReplica) != c.reported || c.reported && s.Health() == state.HealthHealthy || set != c.sets {
			t.Errorf("%s: set read-only: %t, in state %+v", name, set, s)
		}
	}
}
