package rebuild

import (
	"context"
	"fmt"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/sys/retry"
)

// A clone survives a network partition for as long as a lease does: CLONE reconnects, and a backup tool's stream
// waits. If this node is the isolated one, its lease expires. If the donor is, donorLink gives it the same time.

const (
	// idleBeforeProbe is how long the transfer must have been idle before the donor is probed.
	idleBeforeProbe = 3 * time.Second
	// probeTimeout lets a partition be detected before the shortest rebuild.stall_timeout expires.
	probeTimeout = 5 * time.Second
	// maxTCPBackoff is the longest that Linux waits between two retransmissions.
	maxTCPBackoff = 2 * time.Minute
)

// donorLink tracks whether the donor is reachable during a transfer.
type donorLink struct {
	mu           sync.Mutex
	downSince    time.Time // zero while the donor is reachable
	excusedUntil time.Time // until then, a lack of data is not a stall; zero if the link was never down
}

// markUnreachable records that the donor is unreachable, and returns the length of the outage so far. It also sets
// l.excusedUntil. Until that time, a transfer that delivers no data does not count as stalled. After an outage, a
// transfer may stay idle for as long again, because TCP doubles the interval between retransmissions.
func (l *donorLink) markUnreachable(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.downSince.IsZero() {
		l.downSince = now
	}
	outage := now.Sub(l.downSince)
	l.excusedUntil = now.Add(min(outage+idleBeforeProbe+probeTimeout, maxTCPBackoff))
	return outage
}

// markReachable records that the donor is reachable.
func (l *donorLink) markReachable() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.downSince = time.Time{}
}

// explainsSilence reports whether a network partition can explain why no data arrives: the donor is unreachable, or was
// so recently that TCP may not have retransmitted yet.
func (l *donorLink) explainsSilence() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.downSince.IsZero() || time.Now().Before(l.excusedUntil)
}

// watchDonor probes the donor whenever the transfer is idle, and records in link whether the donor is reachable. It
// runs until ctx ends. If the donor stays unreachable for r.opts.LeaseTTL, it calls cancel and returns.
func (r *Rebuild) watchDonor(ctx context.Context, link *donorLink, cancel context.CancelCauseFunc) {
	defer r.setWaiting("", "")
	donor := r.journal.Record.Donor
	copied, lastData := int64(0), time.Now()

	for retry.Wait(ctx, clusterPollInterval) == nil {
		if n := r.CurrentRecord().Bytes; n != copied {
			copied, lastData = n, time.Now()
		}

		var err error
		if time.Since(lastData) >= idleBeforeProbe {
			err = r.reachDonor(ctx)
		}
		if err == nil || ctx.Err() != nil {
			link.markReachable()
			r.setWaiting("", "")
			continue
		}

		if link.markUnreachable(time.Now()) >= r.opts.LeaseTTL {
			err = outcomef(errInterrupted, "%s became unreachable for more than %s (lease.ttl): %w", donor, r.opts.LeaseTTL, err)
			cancel(&donorError{err: err, transient: true})
			return
		}
		r.setWaiting(fmt.Sprintf("cannot reach %s or the quorum; the clone continues if they return within %s", donor, r.opts.LeaseTTL), "")
	}
}

// reachDonor returns an error unless the donor's sidecar responds and the cluster has the quorum that confirming the
// lease requires. It contacts the donor directly. Gossip is relayed by other nodes, so it would hide a partition
// between this node and the donor.
func (r *Rebuild) reachDonor(ctx context.Context) error {
	if !r.opts.Leases.State().Quorum {
		return model.ErrNoQuorum
	}

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := r.opts.Peers.State(ctx, r.journal.Record.Donor)
	return err
}

// peerRetryTimeout returns for how long a failing request to another node is retried. Once the clone has been
// transferred, that is at least r.opts.LeaseTTL. The transfer survives a network partition of that length, so a later
// request must survive it too, or the clone would be wasted.
func (r *Rebuild) peerRetryTimeout() time.Duration {
	if r.staged.Bytes == 0 {
		return policy.GuardRetryTimeout
	}
	return max(policy.GuardRetryTimeout, r.opts.LeaseTTL)
}
