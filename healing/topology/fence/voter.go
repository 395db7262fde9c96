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

// LeaseVoter grants renewals of another node's primary lease, and tracks when that primary was last alive. It keeps
// nothing on disk, so it assumes that it granted a renewal just before it started.
type LeaseVoter struct {
	record  func() *state.PrimaryRecord
	started time.Time

	mu            sync.Mutex
	promisedUntil time.Time // when the last promise to any node expires

	// sawUnprotected is set while the last current record that this voter knows of has not said that semi-sync protects
	// commits. protectedAt is when it saw that change, and zero if it did not.
	sawUnprotected bool
	protectedAt    time.Time

	primary          string        // the node that the fields below describe
	aliveAt          time.Time     // when its mysqld may last have responded
	seenAliveAt      time.Time     // when its mysqld was last seen to respond; zero if it was not
	renewedAt        time.Time     // when its last renewal arrived
	probeReplyAt     time.Time     // when its mysqld last answered this voter's probe; reset by a renewal
	sidecarStoppedAt time.Time     // when its sidecar announced that it was stopping
	stoppedSidecar   time.Duration // the SidecarStart of that announcement
	probeReply       model.ProbeReply
	lastSeen         *model.LastSeen
	lastSeenAt       time.Time
	shutdown         model.Shutdown
}

// NewLeaseVoter returns a voter, which grants lease renewals to the current primary. The function record tells it which
// node that is. Call NewLeaseVoter only once the sidecar's port is listening. While the port refuses connections, the
// primary may renew its lease without this voter (see LeaseHolder.renew). A new voter allows for such renewals by
// assuming that it has just granted one. That is safe only if it misses no later renewal.
func NewLeaseVoter(record func() *state.PrimaryRecord) *LeaseVoter {
	return &LeaseVoter{record: record, started: time.Now()}
}

// maxShutdownTime is how long mysqld may outlive its sidecar when both are shut down.
const maxShutdownTime = 30 * time.Second

// maxDrift returns how far the clocks of two hosts may drift apart in d: 1%, a hundred times the error of a bad quartz.
func maxDrift(d time.Duration) time.Duration { return d / 100 }

func withDrift(d time.Duration) time.Duration { return d + maxDrift(d) }

// Renew handles node's request to renew its primary lease. It returns nil to grant the request: if req.Extend is set,
// this voter then promises not to agree to another primary for one TTL. It returns an error if another node is the
// primary, or a failover is in progress. A request with a newer epoch than the local primary record is granted, because
// a promise can only delay a failover. Renew also records what the request reports about the primary's mysqld.
func (v *LeaseVoter) Renew(node string, req model.LeaseRenewal) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	record := v.record()
	now := time.Now()
	var refused error
	switch {
	case record == nil || req.Epoch > record.Epoch:
	case record.Node != node:
		return fmt.Errorf("the primary is %s", record.Node)
	case record.Stage() == state.StageLeaseExpiring:
		// Refuse, but still record what the primary reports. It overrides this voter's own probes, which cannot tell
		// a working primary from one that has restarted read-only without its sidecar.
		refused = fmt.Errorf("a failover from %s is in progress", node)
	}
	until := now.Add(withDrift(req.TTL))
	if req.Extend && refused == nil && until.After(v.promisedUntil) {
		v.promisedUntil = until
	}

	v.trackPrimary(node)
	v.trackProtection(record, record != nil && req.Epoch <= record.Epoch)
	v.renewedAt = now
	v.probeReplyAt = time.Time{}
	v.probeReply = model.NoReply
	v.shutdown = req.Shutdown
	v.trackSidecar(req, now)
	alive := now.Add(-req.UnresponsiveFor)
	if alive.After(v.aliveAt) {
		v.aliveAt = alive
	}
	if alive.After(v.seenAliveAt) && !req.NeverResponded {
		v.seenAliveAt = alive
	}
	if req.Last != nil && now.Add(-req.Last.Ago).After(v.lastSeenAt) {
		v.lastSeen = withEarlierKnowledge(req.Last, v.lastSeen)
		v.lastSeenAt = now.Add(-req.Last.Ago)
	}
	return refused
}

// trackSidecar records that the primary's sidecar is stopping, which may be the start of a shutdown of its host. A new
// sidecar that finds mysqld running shows that it was not. Other renewals do not: the standby fence process sends them
// during a shutdown too, and those of the stopped sidecar can arrive late. The caller holds mu.
func (v *LeaseVoter) trackSidecar(req model.LeaseRenewal, now time.Time) {
	fromNewSidecar := req.SidecarStart != 0 && req.SidecarStart != v.stoppedSidecar
	switch {
	case req.Stopping:
		v.sidecarStoppedAt = now
		v.stoppedSidecar = req.SidecarStart
	case fromNewSidecar && req.Last != nil:
		v.sidecarStoppedAt = time.Time{}
	}
}

// trackPrimary resets the liveness data if the primary has changed. The caller holds mu.
func (v *LeaseVoter) trackPrimary(node string) {
	now := time.Now()
	if node != v.primary {
		v.sidecarStoppedAt = time.Time{}
		v.shutdown = ""
		v.primary = node
		v.aliveAt = now
		v.seenAliveAt = time.Time{}
		v.renewedAt = now
		v.probeReplyAt = time.Time{}
		v.probeReply = model.NoReply
		v.lastSeen = nil
		v.lastSeenAt = time.Time{}
	}
}

// Liveness returns what this node knows about the primary: when its mysqld last responded, when it last renewed its
// lease, and how long that lease may still last. The second result is the epoch of the primary record in Raft. Both
// results are zero if the primary has no lease. Once a failover has reached [state.StageLeaseExpiring], renewals are
// refused, so LeaseRemaining can only decrease.
func (v *LeaseVoter) Liveness() (liveness model.Liveness, epoch uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	record := v.record()
	if record.CurrentLease() == nil {
		v.primary = ""
		return liveness, 0
	}

	v.trackPrimary(record.Node)
	liveness.LeaseRemaining = max(0, time.Until(v.promisedUntil), withDrift(record.Lease.TTL())-time.Since(v.started))
	liveness.UnresponsiveFor = time.Since(v.aliveAt)
	liveness.SinceRenewal = time.Since(v.renewedAt)
	liveness.SidecarStopped = v.aliveAt.Sub(v.sidecarStoppedAt) < maxShutdownTime
	v.trackProtection(record, false)
	if !v.protectedAt.IsZero() {
		liveness.ProtectedFor = new(time.Since(v.protectedAt))
	}
	liveness.Shutdown = v.shutdown
	liveness.ProbeReply = v.probeReply
	if !v.seenAliveAt.IsZero() {
		liveness.SinceSeenAlive = new(time.Since(v.seenAliveAt))
	}
	if !v.probeReplyAt.IsZero() {
		liveness.SinceProbeReply = new(time.Since(v.probeReplyAt))
	}
	if v.lastSeen != nil {
		liveness.Last = new(*v.lastSeen)
		liveness.Last.Ago = time.Since(v.lastSeenAt)
	}
	return liveness, record.Epoch
}

// Overdue reports whether the primary's last renewal arrived more than half the lease's TTL ago.
func (v *LeaseVoter) Overdue() bool {
	lease := v.record().CurrentLease()
	liveness, _ := v.Liveness()
	return lease != nil && liveness.SinceRenewal > lease.TTL()/2
}

// trackProtection notes when the record begins to say that semi-sync protects commits. The record's own time is by
// another host's clock. current says that the record is known not to be an old one, such as a restarted sidecar has. The
// caller holds mu.
func (v *LeaseVoter) trackProtection(record *state.PrimaryRecord, current bool) {
	switch {
	case !record.ManagedSemiSync().Protected():
		v.sawUnprotected, v.protectedAt = v.sawUnprotected || current, time.Time{}
	case v.sawUnprotected:
		v.sawUnprotected, v.protectedAt = false, time.Now()
	}
}

// Run probes the primary's mysqld whenever the primary has stopped renewing its lease, until ctx is cancelled. self is
// this node's name. probe must open a new connection to mysqld. The replication connection is no substitute: it takes a
// minute to notice a dead host.
func (v *LeaseVoter) Run(
	ctx context.Context, self string, probe func(ctx context.Context, node string) model.ProbeReply,
) error {
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		record := v.record()
		liveness, _ := v.Liveness()
		if record.CurrentLease() == nil || record.Node == self || liveness.SinceRenewal < record.Lease.TTL()/2 {
			continue
		}
		if liveness.ProbeReply == model.ReplyWithoutLogin && *liveness.SinceProbeReply < record.Lease.TTL()/3 {
			// Probe sparingly: each failed login adds a line to the server's error log.
			continue
		}

		asked := time.Now()
		v.recordProbe(record.Node, asked, probe(ctx, record.Node))
	}
	return nil
}

// recordProbe records the reply to a probe of the primary's mysqld. It ignores the reply if a lease renewal has arrived
// since the probe was sent. Any answer counts as a sign of life, unless the server is read-only. A primary that is
// read-only and has stopped renewing has fenced itself, and cannot become writable again without a quorum.
func (v *LeaseVoter) recordProbe(node string, sentAt time.Time, reply model.ProbeReply) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.primary != node || !sentAt.After(v.renewedAt) {
		return
	}

	v.probeReply = reply
	switch reply {
	case model.NoReply:
	case model.ReplyReadOnly:
		v.probeReplyAt = time.Time{}
	case model.ReplyWritable, model.ReplyWithoutLogin:
		v.aliveAt = time.Now()
		v.seenAliveAt = v.aliveAt
		v.probeReplyAt = sentAt
	}
}
