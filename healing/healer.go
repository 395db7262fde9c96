package healing

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"resilver/healing/rebuild"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Healer carries out one rebuild at a time.
type Healer struct {
	opts    rebuild.Options
	checker *preflight.Checker

	// pendingMu is held by who has a copy that waits in hand: nobody gives back the lease that another has just taken for it.
	pendingMu sync.Mutex

	mu               sync.Mutex
	running          *rebuild.Rebuild
	last             model.Record
	pendingID        string        // the id of the rebuild whose copy does, by its label
	replicatingSince time.Time     // since when replication runs beside that copy; zero: it does not
	healthy          healthyPeriod // for PruneNewest
	jobEnded         chan struct{} // a rebuild has ended: Housekeep may look
	jobs             sync.WaitGroup
	lifetime         context.Context // ends with the process's will to go on
	stop             context.CancelCauseFunc
}

// New checks the options.
func New(o rebuild.Options) (*Healer, error) {
	switch {
	case o.Node == "" || o.StateDir == "" || o.Socket == "":
		return nil, errors.New("healer: node, state directory and socket are needed")
	case o.Leases == nil || o.Peers == nil || o.Cluster == nil || o.Server == nil || o.Machine == nil || o.LastSeenReader == nil || o.Connect == nil || o.Accounts == nil || o.Service == nil || o.Tunnel == nil || o.Backup == nil:
		return nil, errors.New("healer: a required dependency is missing")
	case len(o.Methods) == 0:
		return nil, errors.New("healer: no clone method is configured")
	case o.StallTimeout <= 0 || o.Checksums == nil:
		return nil, errors.New("healer: a stall timeout and Checksums are required")
	case o.Policy == nil || o.MinFree == nil || o.KeepFree == nil || o.Logger == nil:
		return nil, errors.New("healer: Policy, MinFree, KeepFree and Logger are needed")
	}
	if o.Failpoint == nil {
		o.Failpoint = func(string) {}
	}
	if o.OnStep == nil {
		o.OnStep = func(state.Step, time.Duration) {}
	}
	if o.OnBytesCopied == nil {
		o.OnBytesCopied = func(int64) {}
	}
	if o.OnFinished == nil {
		o.OnFinished = func(model.Record) {}
	}
	h := &Healer{opts: o, checker: &preflight.Checker{Options: o.Options}, jobEnded: make(chan struct{}, 1)}
	h.lifetime, h.stop = context.WithCancelCause(context.Background())
	return h, nil
}

// currentOptions are those of a rebuild that begins now.
func (h *Healer) currentOptions() *rebuild.Options {
	o := h.opts
	if o.Refresh != nil {
		o.Refresh(&o)
	}
	return &o
}

// Begin takes the lease and starts the rebuild, or has the copy placed that the order is about;
// it returns once the lease is granted.
func (h *Healer) Begin(ctx context.Context, order watchdog.RebuildPlan) (model.Record, error) {
	if order.Decision.PendingCopyID != "" {
		return h.startPending(order.Decision.PendingCopyID, func(r *rebuild.Rebuild) error { return r.BeginSwap(ctx, order.RebuildRequest) })
	}
	r, err := rebuild.New(h.currentOptions(), h.checker, order)
	if err != nil {
		return model.Record{}, err
	}
	return h.start(r, func(r *rebuild.Rebuild) error { return r.AcquireLease(ctx) })
}

// start runs r, once it is ready.
func (h *Healer) start(r *rebuild.Rebuild, ready func(*rebuild.Rebuild) error) (model.Record, error) {
	// First: the journal of one that runs is nothing to look into.
	if err := h.claim(r); err != nil {
		return model.Record{}, err
	}
	if err := ready(r); err != nil {
		h.unclaim(r)
		return model.Record{}, err
	}
	rec := r.CurrentRecord()
	h.runInBackground(r)
	return rec, nil
}

// Resume takes up what an earlier process of this sidecar left. Nothing under
// way is no error. It returns at once; the work goes on beside.
func (h *Healer) Resume() error {
	r, err := rebuild.LoadInterrupted(h.currentOptions(), h.checker)
	if err != nil {
		return err
	}
	if r != nil {
		_, err = h.start(r, func(*rebuild.Rebuild) error { return nil })
		return err
	}
	if r, err = rebuild.LoadPending(h.currentOptions(), h.checker); err != nil { // the live data are what they were without it
		h.opts.Logger.Warn("cannot use the pending clone; the next rebuild will move it aside", "error", err)
	} else if r != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.pendingID = r.ID()
	}
	return nil
}

// claim makes r the rebuild under way; there is never a second one.
func (h *Healer) claim(r *rebuild.Rebuild) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lifetime.Err() != nil {
		return rebuild.ErrStopping
	}
	if h.running != nil {
		return &model.Refusal{Guard: "lease", Reason: fmt.Sprintf("rebuild %s of %s is in progress", h.running.CurrentRecord().ID, h.opts.Node)}
	}
	if h.pendingID != "" && h.pendingID != r.ID() {
		return &model.Refusal{Guard: "lease", Reason: fmt.Sprintf("the clone from rebuild %s is waiting to be swapped in on %s: %s", h.pendingID, h.opts.Node, policy.PendingCopyHint)}
	}
	r.BindContext(h.lifetime)
	h.running = r
	return nil
}

func (h *Healer) runInBackground(r *rebuild.Rebuild) {
	h.jobs.Go(func() {
		defer h.unclaim(r)
		if !r.Run() {
			return // its journal leads the next process on
		}
		rec := r.Record()
		h.mu.Lock()
		if h.last, h.pendingID, h.replicatingSince = rec, "", (time.Time{}); rec.CopyPending {
			h.pendingID = rec.ID
		}
		h.mu.Unlock()
		if !rec.CopyPending {
			h.opts.OnFinished(rec)
		}
	})
}

func (h *Healer) unclaim(r *rebuild.Rebuild) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.running == r {
		h.running = nil
	}
	if !state.IsDrill(r.CurrentRecord().Trigger) {
		h.healthy = healthyPeriod{} // the day begins anew
	}
	select {
	case h.jobEnded <- struct{}{}:
	default:
	}
}

// GatherFacts asks what the guards of a rebuild must know.
func (h *Healer) GatherFacts(ctx context.Context, v state.View, w policy.RebuildRequest) policy.Facts {
	return h.checker.GatherFacts(ctx, v, w)
}

// FindErrant finds what this replica has and its primary lacks; see survey.Survey.
func (h *Healer) FindErrant(ctx context.Context, v state.View, known model.ErrantTransactions) (model.ErrantTransactions, error) {
	return h.checker.FindErrant(ctx, v, known)
}

// Wiped is who removed this node's data, nil where there are data.
func (h *Healer) Wiped() *model.Wiped { return h.opts.Wiped() }

// LeftOfflineBy is the id of the rebuild that failed and left the server on this
// datadir closed to clients; empty for none.
func (h *Healer) LeftOfflineBy(dir string) string { return h.opts.LeftOfflineBy(dir) }

// Cancel ends the rebuild under way at an operator's word, where it has not come to stop yet, or gives
// up the copy that waits. It returns the rebuild's id; none is no error.
func (h *Healer) Cancel(by string) (string, error) {
	h.mu.Lock()
	r, waits := h.running, h.pendingID
	h.mu.Unlock()
	if r != nil {
		return r.CurrentRecord().ID, r.Cancel(by)
	}
	if waits == "" {
		return "", nil
	}
	_, err := h.startPending(waits, func(r *rebuild.Rebuild) error { return r.Abandon(nil, by) })
	return waits, err
}

// Progress is the rebuild under way, nil for none.
func (h *Healer) Progress() *state.Progress {
	h.mu.Lock()
	r := h.running
	h.mu.Unlock()
	if r == nil {
		return nil
	}
	return r.Progress()
}

// Running is the rebuild under way as history will have it, so far; nil for none.
func (h *Healer) Running() *model.Record {
	h.mu.Lock()
	r := h.running
	h.mu.Unlock()
	if r == nil {
		return nil
	}
	rec := r.CurrentRecord()
	return &rec
}

// Last is the last rebuild of this process.
func (h *Healer) Last() model.Record {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.last
}

// StopIfIdle lets no rebuild begin any more, where none is under way; it says whether
// that is so.
func (h *Healer) StopIfIdle() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.running != nil {
		return false
	}
	h.stop(rebuild.ErrStopping)
	return true
}

// Close ends what is under way: a copy that is not finished is given up, and the lease released; a
// rebuild past stop is left to its journal, for the next start. told says that the
// process was told to end, and has no fault of its own.
func (h *Healer) Close(told bool) {
	why := rebuild.ErrStopping
	if told {
		why = rebuild.ErrShutdownRequested
	}
	h.stop(why)
	h.jobs.Wait()
}
