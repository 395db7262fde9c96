package fence

import (
	"context"
	"fmt"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// LeaseVoter is a sidecar's part in the lease of another node. It keeps nothing on disk: one that is
// started counts as if it had promised a moment before.
type LeaseVoter struct {
	record  func() *state.PrimaryRecord
	started time.Time

	mu       sync.Mutex
	promised time.Time // until when, to whomever
	of       string    // the node that the rest is about
	alive    time.Time
	renewed  time.Time
	greeted  time.Time
	left     time.Time
	last     *model.LastSeen
	lastAt   time.Time
	shutdown model.Shutdown
}

// NewLeaseVoter is to be called once the sidecar's port is open.
func NewLeaseVoter(record func() *state.PrimaryRecord) *LeaseVoter {
	return &LeaseVoter{record: record, started: time.Now()}
}

// shutdownTakes is how long a server may outlive its sidecar where both are shut down.
const shutdownTakes = 30 * time.Second

// withDrift is a time as another machine may count it: one per cent is a hundred times a bad quartz.
func withDrift(d time.Duration) time.Duration { return d + d/100 }

// Renew promises a node to have no other opened for a while, or says why not. A later record than
// this sidecar's is taken on the asker's word: a promise only ever holds a failover back.
func (w *LeaseVoter) Renew(node string, q model.LeaseRenewal) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	r, now := w.record(), time.Now()
	var refused error
	switch {
	case r == nil || q.Epoch > r.Epoch:
	case r.Node != node:
		return fmt.Errorf("the primary is %s", r.Node)
	case r.Stage() == state.StageLeaseExpiring: // what it tells still counts: a server that answers may be one that nobody will open
		refused = fmt.Errorf("a failover from %s is in progress", node)
	}
	if until := now.Add(withDrift(q.TTL)); q.Writable && refused == nil && until.After(w.promised) {
		w.promised = until
	}
	w.about(node)
	w.renewed, w.greeted, w.shutdown = now, time.Time{}, q.Shutdown
	if q.Stopping {
		w.left = now
	}
	if alive := now.Add(-q.UnresponsiveFor); alive.After(w.alive) {
		w.alive = alive
	}
	if q.Last != nil && now.Add(-q.Last.Ago).After(w.lastAt) {
		w.last, w.lastAt = q.Last, now.Add(-q.Last.Ago)
	}
	return refused
}

// about begins anew for another primary.
func (w *LeaseVoter) about(node string) {
	if now := time.Now(); node != w.of {
		w.left, w.shutdown = time.Time{}, ""
		w.of, w.alive, w.renewed, w.greeted, w.last, w.lastAt = node, now, now, time.Time{}, nil, time.Time{}
	}
}

// Liveness are those of the recorded primary, with the epoch of that record: where that ends the lease,
// Promised only grows less.
func (w *LeaseVoter) Liveness() (s model.Liveness, epoch uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := w.record()
	if r.CurrentLease() == nil {
		w.of = ""
		return s, 0
	}
	w.about(r.Node)
	s.LeaseRemaining = max(0, time.Until(w.promised), withDrift(r.Lease.TTL())-time.Since(w.started))
	s.UnresponsiveFor, s.SinceRenewal = time.Since(w.alive), time.Since(w.renewed)
	s.SidecarStopped, s.Shutdown = w.alive.Sub(w.left) < shutdownTakes, w.shutdown
	if !w.greeted.IsZero() {
		s.SinceProbeReply = new(time.Since(w.greeted))
	}
	if w.last != nil {
		s.Last = new(*w.last)
		s.Last.Ago = time.Since(w.lastAt)
	}
	return s, r.Epoch
}

// Run asks the server of a primary that renews nothing, by new connections: a replica's own notices a
// silent machine only after a minute. knock says that a node's answers.
func (w *LeaseVoter) Run(ctx context.Context, self string, knock func(ctx context.Context, node string) bool) error {
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		r := w.record()
		s, _ := w.Liveness()
		if r.CurrentLease() == nil || r.Node == self || s.SinceRenewal < r.Lease.TTL()/2 {
			continue
		}
		if s.SinceProbeReply != nil && *s.SinceProbeReply < r.Lease.TTL()/3 { // each is a line in its error log
			continue
		}
		if asked := time.Now(); knock(ctx, r.Node) {
			w.heard(r.Node, asked)
		}
	}
	return nil
}

func (w *LeaseVoter) heard(node string, asked time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.of == node && asked.After(w.renewed) {
		w.alive, w.greeted = time.Now(), asked
	}
}
