package role

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// HookState is the role that is passed to the node.on_role hook.
type HookState struct {
	Role    state.Role `json:"role"`
	Primary string     `json:"primary"` // empty on a fenced node, which does not know the primary
	Reason  HookReason `json:"reason,omitempty"`
	// RunID and Started name the primary's mysqld. The hook runs again after a restart, because its effect
	// may not survive a reboot.
	RunID   state.RunID `json:"run,omitempty"`
	Started state.Stamp `json:"started,omitzero"`
	// Done is set once the hook has succeeded.
	Done bool `json:"done"`
}

// same reports whether s and other agree in the role, in whether the node is fenced, and in the start time of mysqld. A
// change between two such states does not run the hook again.
func (s HookState) same(other HookState) bool {
	sameFencing := (s.Reason == HookFenced) == (other.Reason == HookFenced)
	return s.Role == other.Role && sameFencing && s.run().Same(other.run())
}

func (s HookState) run() state.Run { return state.Run{RunID: s.RunID, ServerStart: s.Started} }

// HookReason is the value of RESILVER_REASON.
type HookReason string

// The reasons for running the hook.
const (
	HookSwitchover HookReason = "switchover"
	HookFailover   HookReason = "failover"
	HookManual     HookReason = "manual"   // the primary was changed outside resilver
	HookFenced     HookReason = "fenced"   // the primary was fenced, and has no known successor
	HookUnfenced   HookReason = "unfenced" // the fenced primary is writable again
	HookStart      HookReason = "start"    // the primary's mysqld was restarted, or the hook is new
)

// reasonOfRecord returns how the recorded primary got its role, as a reason for the role hook: by a failover or by a
// switchover. It returns HookManual if no role change is recorded, or if the last one was aborted.
func reasonOfRecord(record *state.PrimaryRecord) HookReason {
	switch {
	case record == nil || record.RoleChange == nil || record.RoleChange.AbortReason != "":
		return HookManual
	case record.RoleChange.Failover != nil:
		return HookFailover
	}
	return HookSwitchover
}

// reasonAfter returns the value of the environment variable RESILVER_REASON for a run of the hook that announces the
// state s. last is the state that the previous run announced.
func (s HookState) reasonAfter(last HookState) HookReason {
	switch {
	case last.same(s) && last.Reason != "": // a retry
		return last.Reason
	case s.Role != state.RolePrimary:
		return s.Reason
	case last.Reason == HookFenced:
		return HookUnfenced
	case last.Role != state.RoleReplica:
		return HookStart
	}
	return s.Reason
}

// HookInput is what the watchdog loop has observed.
type HookInput struct {
	Node            string
	Record          *state.PrimaryRecord
	WritablePrimary bool
	Fenced          bool
	Run             state.Run
}

// Hook runs node.on_role when the local server becomes the writable primary, when it is fenced, and when another
// node is later recorded as the primary. It runs asynchronously, and in no order across nodes: the new primary's hook
// may run before the old primary's.
type Hook struct {
	// Exec runs the hook script once, with its timeout.
	Exec func(ctx context.Context, role HookState) error
	// Last is the state of the latest run, initially as the previous process saved it. SaveState persists it.
	Last         HookState
	SaveState    func(HookState)
	TriggerProbe func() // as in Options
	Logger       *slog.Logger

	once       sync.Once
	changed    chan struct{} // capacity 1
	mu         sync.Mutex
	want       HookState
	lastResult state.Condition
}

const (
	// A failed hook is retried with exponential backoff between these limits.
	hookMinBackoff = 5 * time.Second
	hookMaxBackoff = 5 * time.Minute
	// hookReportTime is how long a success is reported, so that other nodes can add it to their events.
	hookReportTime = time.Minute
)

// changes returns the channel on which Notify wakes Run, and creates it on first use.
func (h *Hook) changes() chan struct{} {
	h.once.Do(func() { h.changed = make(chan struct{}, 1) })
	return h.changed
}

// Observe is the [pass.Observer] that calls Notify.
func (h *Hook) Observe(r *pass.Result) {
	run := r.Serving.Observation.Run()
	h.Notify(HookInput{
		Node:            r.View.Self,
		Record:          r.View.Primary,
		WritablePrimary: r.Serving.WhyNotPrimary() == "" && run.Known(),
		Fenced:          r.Fenced && !r.Local.Writable(),
		Run:             run,
	})
}

// Notify tells the hook the result of the latest probe of mysqld. It derives this node's role from that, and wakes Run
// to run the hook if the role has changed. It does not block.
func (h *Hook) Notify(in HookInput) {
	var want HookState
	switch {
	case in.WritablePrimary:
		want = HookState{Role: state.RolePrimary, Primary: in.Node, Reason: reasonOfRecord(in.Record), RunID: in.Run.RunID, Started: in.Run.ServerStart}
	case in.Record != nil && in.Record.Node != in.Node:
		want = HookState{Role: state.RoleReplica, Primary: in.Record.Node, Reason: reasonOfRecord(in.Record)}
	case in.Fenced:
		want = HookState{Role: state.RoleReplica, Reason: HookFenced}
	default: // not writable, but possibly still the primary
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.want.same(want) {
		select {
		case h.changes() <- struct{}{}:
		default:
		}
	}

	h.want = want
}

// Conditions returns the result of the last run of the operator's hook script, for this node's status. A success is
// reported only for the duration hookReportTime.
func (h *Hook) Conditions(s *pass.Snapshot) []state.Condition {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lastResult.ID == "" || h.lastResult.ID == state.OnRoleRan && s.Now.Sub(h.lastResult.At.Time) > hookReportTime {
		return nil
	}
	return []state.Condition{h.lastResult}
}

// Run runs the operator's hook script (the configuration key node.on_role) after each change of this node's role. It
// runs one script at a time, and retries a failed run with a growing delay. It returns when ctx is cancelled.
func (h *Hook) Run(ctx context.Context) error {
	var retryTimer <-chan time.Time
	for backoff := hookMinBackoff; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-h.changes():
			backoff = hookMinBackoff
		case <-retryTimer:
			backoff = min(2*backoff, hookMaxBackoff)
		}

		retryTimer = nil
		if !h.runIfChanged(ctx) {
			retryTimer = time.After(backoff)
		}
	}
}

// runIfChanged runs the operator's hook script if this node's role has changed, or if the last run failed. It skips the
// script on a replica where it has never run. It returns false if a retry is needed.
func (h *Hook) runIfChanged(ctx context.Context) bool {
	h.mu.Lock()
	want := h.want
	h.mu.Unlock()

	alreadyDone := h.Last.Done && h.Last.same(want)
	neverPrimary := h.Last.Role == "" && want.Role == state.RoleReplica
	if neverPrimary {
		h.Last = want // a later run then counts as a promotion, not as the hook's first run on a primary
		h.Last.Done = true
	}
	if alreadyDone || neverPrimary {
		return true
	}

	want.Reason = want.reasonAfter(h.Last)

	// Save first: a hook that is interrupted may still have taken effect.
	h.SaveState(want)
	err := h.Exec(ctx, want)
	if ctx.Err() != nil {
		return false
	}

	isRetry := h.Last.same(want)
	want.Done = err == nil
	h.Last = want
	h.SaveState(want)

	result := state.Condition{ID: state.OnRoleRan, Object: string(want.Role), At: state.StampOf(time.Now())}
	if err != nil {
		result.ID = state.OnRoleFailed
		result.Quoted = state.WholeLine(err.Error())
		h.Logger.Warn("node.on_role hook failed", "role", want.Role, "reason", want.Reason, "error", err)
	} else {
		h.Logger.Info("node.on_role hook ran", "role", want.Role, "reason", want.Reason)
	}

	h.mu.Lock()
	if err != nil && h.lastResult.ID == result.ID && isRetry {
		// Keep the time, so that a repeated failure creates no new event.
		result.At = h.lastResult.At
	}

	h.lastResult = result
	h.mu.Unlock()
	h.TriggerProbe()
	return want.Done
}
