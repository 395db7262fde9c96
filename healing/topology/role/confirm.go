package role

import (
	"bytes"
	"context"
	"encoding/json"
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

// Confirmation is the content of confirmed.json: the mysqld for which the primary record was last confirmed.
type Confirmation struct{ state.Run }

// UnmarshalJSON also reads the file of release 0.6, which is only a start time.
func (c *Confirmation) UnmarshalJSON(data []byte) error {
	if bytes.HasPrefix(data, []byte("{")) {
		return json.Unmarshal(data, &c.Run)
	}
	return json.Unmarshal(data, &c.ServerStart)
}

// ConfirmerOptions configures a Confirmer.
type ConfirmerOptions struct {
	Consensus ConsensusReader
	// Saved is the mysqld that the previous sidecar process had confirmed.
	Saved state.Run
	// Save persists each later one. It may be nil.
	Save   func(Confirmation)
	Logger *slog.Logger
}

// Confirmer tracks whether a quorum has confirmed the primary record since mysqld started. A host
// that was down may have missed its own replacement, so until then the health checks do not send
// writers to it.
//
// Its methods take the zero Run if it is unknown which mysqld runs.
type Confirmer struct {
	opts ConfirmerOptions

	mu            sync.Mutex
	confirmed     state.Run
	confirmedOnce bool // since this sidecar process started
	inFlight      bool
}

// NewConfirmer returns a Confirmer. The primary record counts as already confirmed for opts.Saved.
func NewConfirmer(opts ConfirmerOptions) *Confirmer {
	return &Confirmer{opts: opts, confirmed: opts.Saved}
}

// Confirm starts a background task that has a quorum confirm the primary record for this run of mysqld. It does nothing
// if that is already confirmed or in progress. Replicas call it too, so that they can take writes as soon as they are
// promoted.
func (c *Confirmer) Confirm(ctx context.Context, tasks *sync.WaitGroup, run state.Run) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.inFlight || c.confirmedLocked(run) {
		return
	}

	c.inFlight = true
	tasks.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, confirmationTimeout)
		defer cancel()

		if err := c.opts.Consensus.ReadBarrier(ctx); err != nil {
			c.opts.Logger.Debug("could not confirm the primary with the cluster", "error", err)
		} else {
			c.MarkConfirmed(run)
		}

		c.mu.Lock()
		defer c.mu.Unlock()
		c.inFlight = false
	})
}

// MarkConfirmed notes that a quorum or an operator has confirmed, since this run of mysqld began, which node is the
// primary.
func (c *Confirmer) MarkConfirmed(run state.Run) {
	c.mu.Lock()
	c.confirmedOnce = true
	if run.Known() {
		c.confirmed = run
	}
	c.mu.Unlock()

	if run.Known() && c.opts.Save != nil {
		c.opts.Save(Confirmation{run})
	}
}

// Confirmed reports whether the primary record is confirmed for this run of mysqld. If the run is unknown, any
// confirmation since this sidecar started counts.
func (c *Confirmer) Confirmed(run state.Run) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.confirmedLocked(run)
}

func (c *Confirmer) confirmedLocked(run state.Run) bool {
	if !run.Known() {
		return c.confirmedOnce
	}
	return c.confirmed.Same(run)
}
