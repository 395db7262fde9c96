package role

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// confirmationTimeout allows for slow disks: a quorum must write the read barrier to its Raft logs.
const confirmationTimeout = 10 * time.Second

// ConsensusReader reads this node's copy of the Raft state.
type ConsensusReader interface {
	State() model.ConsensusState
	// ReadBarrier returns once that copy includes everything that a quorum had committed.
	ReadBarrier(ctx context.Context) error
}

// ConfirmerOptions configures a Confirmer.
type ConfirmerOptions struct {
	Consensus ConsensusReader
	// Saved is the start time of mysqld that the previous sidecar process had confirmed.
	Saved time.Time
	// Save persists each later one. It may be nil.
	Save   func(startedAt time.Time)
	Logger *slog.Logger
}

// Confirmer tracks whether a quorum has confirmed the primary record since mysqld started. A host
// that was down may have missed its own replacement, so until then the health checks do not send
// writers to it.
//
// Its methods identify a run of mysqld by its start time, which is zero if unknown.
type Confirmer struct {
	opts ConfirmerOptions

	mu             sync.Mutex
	confirmedStart time.Time
	confirmedOnce  bool // since this sidecar process started
	inFlight       bool
}

// NewConfirmer returns a Confirmer. The primary record counts as already confirmed for the mysqld process that started
// at opts.Saved.
func NewConfirmer(opts ConfirmerOptions) *Confirmer {
	return &Confirmer{opts: opts, confirmedStart: opts.Saved}
}

// Confirm starts a background task that has a quorum confirm the primary record for the mysqld that started at
// startedAt. It does nothing if that is already confirmed or in progress. Replicas call it too, so that they can take
// writes as soon as they are promoted.
func (c *Confirmer) Confirm(ctx context.Context, tasks *sync.WaitGroup, startedAt time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.inFlight || c.confirmedLocked(startedAt) {
		return
	}

	c.inFlight = true
	tasks.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, confirmationTimeout)
		defer cancel()

		if err := c.opts.Consensus.ReadBarrier(ctx); err != nil {
			c.opts.Logger.Debug("could not confirm the primary with the cluster", "error", err)
		} else {
			c.MarkConfirmed(startedAt)
		}

		c.mu.Lock()
		defer c.mu.Unlock()
		c.inFlight = false
	})
}

// MarkConfirmed notes that the primary record is confirmed for the mysqld process that started at startedAt. That means
// that a quorum or an operator has confirmed, since that start, which node is the primary. startedAt is zero if it is
// unknown.
func (c *Confirmer) MarkConfirmed(startedAt time.Time) {
	startKnown := !startedAt.IsZero()

	c.mu.Lock()
	c.confirmedOnce = true
	if startKnown {
		c.confirmedStart = startedAt
	}
	c.mu.Unlock()

	if startKnown && c.opts.Save != nil {
		c.opts.Save(startedAt)
	}
}

// Confirmed reports whether a quorum or an operator has confirmed the primary record for the mysqld process that
// started at startedAt. If startedAt is zero, it reports whether the record was confirmed at any time since this
// sidecar started.
func (c *Confirmer) Confirmed(startedAt time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.confirmedLocked(startedAt)
}

// confirmedLocked reports whether a quorum or an operator has confirmed the primary record for the mysqld that started
// at startedAt. If startedAt is zero, any confirmation since this sidecar started counts. The caller holds c.mu.
func (c *Confirmer) confirmedLocked(startedAt time.Time) bool {
	if startedAt.IsZero() {
		return c.confirmedOnce
	}
	return state.SameStart(c.confirmedStart, startedAt)
}
