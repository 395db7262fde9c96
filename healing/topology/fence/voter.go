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

	mu               sync.Mutex
	promisedUntil    time.Time // until when, to whomever
	primary          string    // the node that the rest is about
	aliveAt          time.Time
	renewedAt        time.Time
	probeReplyAt     time.Time
	sidecarStoppedAt time.Time
	lastSeen         *model.LastSeen
	lastSeenAt       time.Time
	shutdown         model.Shutdown
}

// NewLeaseVoter is to be called once the sidecar's port is open.
func NewLeaseVoter(record func() *state.PrimaryRecord) *LeaseVoter {
	return &LeaseVoter{record: record, started: time.Now()}
}

// maxShutdownTime is how long a server may outlive its sidecar where both are shut down.
const maxShutdownTime = 30 * time.Second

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
	if until := now.Add(withDrift(q.TTL)); q.Writable && refused == nil && until.After(w.promisedUntil) {
		w.promisedUntil = until
	}
	w.trackPrimary(node)
	w.renewedAt, w.probeReplyAt, w.shutdown = now, time.Time{}, q.Shutdown
	if q.Stopping {
		w.sidecarStoppedAt = now
	}
	if alive := now.Add(-q.UnresponsiveFor); alive.After(w.aliveAt) {
		w.aliveAt = alive
	}
	if q.Last != nil && now.Add(-q.Last.Ago).After(w.lastSeenAt) {
		w.lastSeen, w.lastSeenAt = q.Last, now.Add(-q.Last.Ago)
	}
	return refused
}

// trackPrimary begins anew for another primary.
func (w *LeaseVoter) trackPrimary(node string) {
	if now := time.Now(); node != w.primary {
		w.sidecarStoppedAt, w.shutdown = time.Time{}, ""
		w.primary, w.aliveAt, w.renewedAt, w.probeReplyAt, w.lastSeen, w.lastSeenAt = node, now, now, time.Time{}, nil, time.Time{}
	}
}

// Liveness are those of the recorded primary, with the epoch of that record: where that ends the lease,
// Promised only grows less.
func (w *LeaseVoter) Liveness() (s model.Liveness, epoch uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := w.record()
	if r.CurrentLease() == nil {
		w.primary = ""
		return s, 0
	}
	w.trackPrimary(r.Node)
	s.LeaseRemaining = max(0, time.Until(w.promisedUntil), withDrift(r.Lease.TTL())-time.Since(w.started))
	s.UnresponsiveFor, s.SinceRenewal = time.Since(w.aliveAt), time.Since(w.renewedAt)
	s.SidecarStopped, s.Shutdown = w.aliveAt.Sub(w.sidecarStoppedAt) < maxShutdownTime, w.shutdown
	if !w.probeReplyAt.IsZero() {
		s.SinceProbeReply = new(time.Since(w.probeReplyAt))
	}
	if w.lastSeen != nil {
		s.Last = new(*w.lastSeen)
		s.Last.Ago = time.Since(w.lastSeenAt)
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
			w.recordProbeReply(r.Node, asked)
		}
	}
	return nil
}

func (w *LeaseVoter) recordProbeReply(node string, asked time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.primary == node && asked.After(w.renewedAt) {
		w.aliveAt, w.probeReplyAt = time.Now(), asked
	}
}
