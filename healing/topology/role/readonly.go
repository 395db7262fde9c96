package role

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

const (
	// formerPrimaryProbes is how many consecutive probes must find a former primary writable before
	// it is set read-only.
	formerPrimaryProbes = 2
	// enforceTimeout limits one attempt to set the server read-only.
	enforceTimeout = time.Minute
)

// ReadOnlyEnforcer sets this node's server read-only if it is writable while another node is the
// primary. That happens to a former primary that restarts writable, and to a replica on which someone
// has turned read_only off. All exported fields are required.
type ReadOnlyEnforcer struct {
	Node      string
	Consensus ConsensusReader
	Policy    func() policy.Policy
	View      func() state.View
	// Rebuild returns the rebuild or drill that is running on this node, or nil.
	Rebuild func() *state.Progress

	// SetReadOnly sets the server read-only and disconnects the sessions that could write. A statement
	// that made the server writable may be a promotion, so the server stays writable after one, unless
	// madeWritable says that the caller has already taken it into account.
	SetReadOnly func(ctx context.Context, madeWritable bool) error
	// Exclusively runs do while no step of a role change runs on this node; see [Reconciler.Exclusively].
	Exclusively func(ctx context.Context, do func(context.Context) error) error
	// PeerState asks another sidecar for its current state, and PeerTimeout limits that.
	PeerState   func(ctx context.Context, node string) (model.PeerState, error)
	PeerTimeout time.Duration

	Logger *slog.Logger

	// The loop calls FormerPrimaryCondition with its own lock held, so the loop must not be called with mu held.
	mu              sync.Mutex
	writableProbes  int    // consecutive probes that found a writable former primary
	lastError       string // why the last attempt left the former primary writable
	formerInFlight  bool
	replicaInFlight bool
}

// Enforce sets the server read-only if it is writable while another node is the primary, as far as the policy allows.
// It is called after each probe. Setting read_only may have to wait for a transaction or a lock, so that runs in the
// background. If it fails, the next call tries again.
func (e *ReadOnlyEnforcer) Enforce(ctx context.Context, tasks *sync.WaitGroup, loop pass.Loop) {
	e.enforceOnFormerPrimary(ctx, tasks, loop)
	e.enforceOnReplica(ctx, tasks, loop)
}

// FormerPrimaryCondition returns the condition that tells operators what will happen to a writable former primary.
// It is zero if the policy leaves the server writable.
func (e *ReadOnlyEnforcer) FormerPrimaryCondition() state.Condition {
	if !e.enabledForFormerPrimary() {
		return state.Condition{}
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if e.lastError != "" {
		return state.Condition{ID: state.ReadOnlyPending, Quoted: state.WholeLine(e.lastError)}
	}
	return state.Condition{ID: state.SettingReadOnly}
}

// enabledForFormerPrimary reports whether the policy lets resilver set a writable former primary read-only.
func (e *ReadOnlyEnforcer) enabledForFormerPrimary() bool {
	p := e.Policy()
	return p.FormerPrimary == config.FormerPrimaryReadOnly && !p.ObserveOnly()
}

// enforceOnFormerPrimary starts a background task that sets a former primary read-only, once formerPrimaryProbes
// consecutive probes have found it writable. If the policy forbids that, it only logs a warning. It does nothing during
// a rebuild.
func (e *ReadOnlyEnforcer) enforceOnFormerPrimary(ctx context.Context, tasks *sync.WaitGroup, loop pass.Loop) {
	rebuilding := e.Rebuild().ChangesServer()
	current := loop.State()
	enabled := e.enabledForFormerPrimary()

	e.mu.Lock()
	defer e.mu.Unlock()

	if !current.Is(state.NeedsReadOnly) || rebuilding {
		e.writableProbes = 0
		e.lastError = ""
		return
	}

	e.writableProbes++
	if !enabled {
		if e.writableProbes == formerPrimaryProbes {
			description := current.DescribeNode(e.Node)
			e.Logger.Warn("former primary is writable", "detail", description.Detail, "way_out", description.Hint)
		}
		return
	}
	if e.formerInFlight || e.writableProbes < formerPrimaryProbes {
		return
	}

	e.formerInFlight = true
	tasks.Go(func() {
		err := e.setFormerPrimaryReadOnly(ctx, loop)

		e.mu.Lock()
		defer e.mu.Unlock()

		e.formerInFlight = false
		e.lastError = ""
		if err != nil {
			e.lastError = err.Error()
			e.Logger.Warn("former primary is writable and could not be set read-only yet", "error", err)
		}
	})
}

// setFormerPrimaryReadOnly sets the server read-only if it is still a writable former primary. To be sure of that, it
// first brings the primary record up to date and probes the server again: a sidecar that has just started may still
// have an older primary on record.
func (e *ReadOnlyEnforcer) setFormerPrimaryReadOnly(ctx context.Context, loop pass.Loop) error {
	ctx, cancel := context.WithTimeout(ctx, enforceTimeout)
	defer cancel()

	if err := e.Consensus.ReadBarrier(ctx); err != nil {
		return fmt.Errorf("confirm the primary with the cluster: %w", err)
	}
	obs, current := loop.Reassess(ctx)
	primary := current.Find(state.NeedsReadOnly).Node
	if primary == "" {
		return nil
	}

	// With false as its second argument, SetReadOnly checks how the server became writable. If the probe could not read
	// that, the check would fail too, so pass true to skip it.
	_, originUnknown := obs.Unread[state.ValueReadOnlyOrigin]
	if err := e.SetReadOnly(ctx, obs.MadeWritable || originUnknown); err != nil {
		return err
	}
	loop.RecordReadOnly(obs)
	e.Logger.Warn("set the former primary read-only after it became writable again", "primary", primary)
	return nil
}
