package role

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"resilver/watchdog/state"
)

// HookState is a role as the program of node.on_role is told it.
type HookState struct {
	Role    state.Role `json:"role"`
	Primary string     `json:"primary"`
	// Started is when the primary's mysqld was: an address does not outlive a reboot.
	Started state.Stamp `json:"started,omitzero"`
	// Done says that the program has ended well.
	Done bool `json:"done"`
}

func (t HookState) same(o HookState) bool {
	return t.Role == o.Role && state.SameStart(t.Started.Time, o.Started.Time)
}

// Hook runs the node's own when its server begins to take writes as the primary, and when the
// group holds another for that afterwards. Nothing waits for it.
// The programs of two nodes run in no order: the new primary's may come before the old one's.
type Hook struct {
	// Exec runs it once, within its time.
	Exec func(ctx context.Context, t HookState) error
	// Last is what an earlier process has told; SaveState is called with each later one.
	Last         HookState
	SaveState    func(HookState)
	TriggerProbe func() // as in Options
	Logger       *slog.Logger

	once       sync.Once
	changed    chan struct{} // has room for one
	mu         sync.Mutex
	want       HookState
	lastResult state.Condition
}

const (
	// A program that has failed is run again after hookMinBackoff, and ever more rarely.
	hookMinBackoff = 5 * time.Second
	hookMaxBackoff = 5 * time.Minute
	// hookReportTime is how long the others are told that it has run, for their events.
	hookReportTime = time.Minute
)

func (p *Hook) changes() chan struct{} {
	p.once.Do(func() { p.changed = make(chan struct{}, 1) })
	return p.changed
}

// Notify takes what a pass of the loop has found, and does not wait.
func (p *Hook) Notify(node string, r *state.PrimaryRecord, leads bool, started time.Time) {
	var want HookState
	switch {
	case leads:
		want = HookState{Role: state.RolePrimary, Primary: node, Started: state.StampOf(started)}
	case r != nil && r.Node != node:
		want = HookState{Role: state.RoleReplica, Primary: r.Node}
	default: // it may be the primary still
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.want.same(want) {
		select {
		case p.changes() <- struct{}{}:
		default:
		}
	}
	p.want = want
}

// Conditions tell what came of the last run.
func (p *Hook) Conditions() []state.Condition {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lastResult.ID == "" || p.lastResult.ID == state.OnRoleRan && time.Since(p.lastResult.At.Time) > hookReportTime {
		return nil
	}
	return []state.Condition{p.lastResult}
}

// Run tells each change until ctx ends, one after the other.
func (p *Hook) Run(ctx context.Context) error {
	var again <-chan time.Time
	for pause := hookMinBackoff; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-p.changes():
			pause = hookMinBackoff
		case <-again:
			pause = min(2*pause, hookMaxBackoff)
		}
		if again = nil; !p.runIfChanged(ctx) {
			again = time.After(pause)
		}
	}
}

// runIfChanged runs the program where there is news, and says whether nothing is left to tell.
func (p *Hook) runIfChanged(ctx context.Context) bool {
	p.mu.Lock()
	want := p.want
	p.mu.Unlock()
	if p.Last.Done && p.Last.same(want) || p.Last.Role == "" && want.Role == state.RoleReplica {
		return true
	}
	p.SaveState(want) // one that is cut off may have done its work
	err := p.Exec(ctx, want)
	if ctx.Err() != nil {
		return false
	}
	again := p.Last.same(want)
	want.Done = err == nil
	p.Last = want
	p.SaveState(want)
	ran := state.Condition{ID: state.OnRoleRan, Object: string(want.Role), At: state.StampOf(time.Now())}
	if err != nil {
		ran.ID, ran.Quoted = state.OnRoleFailed, state.OneLine(err.Error())
		p.Logger.Warn("node.on_role hook failed", "role", want.Role, "error", err)
	} else {
		p.Logger.Info("node.on_role hook ran", "role", want.Role)
	}
	p.mu.Lock()
	if err != nil && p.lastResult.ID == ran.ID && again { // no news for the events
		ran.At = p.lastResult.At
	}
	p.lastResult = ran
	p.mu.Unlock()
	p.TriggerProbe()
	return want.Done
}
