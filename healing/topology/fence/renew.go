package fence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// heartbeat sends the periodic renewal of the primary lease to the other nodes. If mysqld is down and known not to be
// writable, the message only reports that and does not extend the lease. The standby fence process sends nothing while
// the sidecar is active.
func (h *LeaseHolder) heartbeat(ctx context.Context, lease *LeaseConfig) {
	// Give this interval's probe a head start, so that the renewal carries its result.
	if retry.Wait(ctx, lease.interval()/10) != nil || h.standbyIdle(lease) {
		return
	}
	h.readOther()
	h.mu.Lock()
	alive := h.opts.Clock()-h.lastAlive < 2*lease.interval()
	h.mu.Unlock()
	if err := h.renew(ctx, lease, alive || h.MayBeWritable()); err != nil {
		h.opts.Logger.Debug("cannot renew the primary lease", "error", err)
	}
}

// renewalRequest builds the request to renew the primary lease. It also returns the server UUIDs of the connected
// replicas, if the last probe is less than two renewal intervals old.
func (h *LeaseHolder) renewalRequest(lease *LeaseConfig, extend bool) (req model.LeaseRenewal, attached []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.opts.Clock()
	if now-h.history.last.at < 2*lease.interval() {
		attached = h.history.last.Attached
	}
	return model.LeaseRenewal{
		Epoch:           lease.Epoch,
		TTL:             lease.TTL,
		Extend:          extend,
		Stopping:        h.stopping.Load(),
		SidecarStart:    h.sidecarStart,
		UnresponsiveFor: now - h.lastAlive,
		NeverResponded:  !h.responded,
		Last:            h.history.report(now),
		Shutdown:        h.shutdown.report(),
	}, attached
}

// renew asks all members to renew the primary lease, and returns as soon as a quorum has granted that. If the parameter
// extend is false, the request only reports the server's state, and the lease's expiry stays as it is.
//
// It also succeeds without a quorum if every sidecar that did not grant it is known not to be running. That is safe
// because a stopped sidecar takes no part in a failover, and waits a whole TTL after it starts. A sidecar is known
// not to be running if its host refuses the connection while its mysqld answers and replicates from this one. A
// firewall that rejects all of the host's traffic would block its mysqld too. Arbiters need not answer in that case,
// because only a data node's sidecar runs a failover.
func (h *LeaseHolder) renew(ctx context.Context, lease *LeaseConfig, extend bool) error {
	sentAt := h.opts.Clock()
	req, attached := h.renewalRequest(lease, extend)
	answers := make(chan error, len(lease.Members))
	for _, m := range lease.Members {
		h.tasks.Go(func() {
			// Every voter should get the renewal, even after a quorum has answered.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*lease.interval())
			defer cancel()
			answers <- h.requestVote(ctx, lease, m, req, slices.Contains(attached, m.ServerUUID))
		})
	}

	// If this write fails, the standby process renews too, which is harmless.
	_ = h.publish(func(s *HolderState) { s.RenewAttemptedAt = sentAt })
	granted := 0
	var failures []error
	for range lease.Members {
		err := <-answers
		if err != nil {
			failures = append(failures, err)
			continue
		}
		granted++
		if granted > len(lease.Members)/2 {
			break
		}
	}
	if granted <= len(lease.Members)/2 && !h.onlySidecarsDown(ctx, lease, failures) {
		return fmt.Errorf("renew the primary lease: %w: %w", model.ErrNoQuorum, errors.Join(failures...))
	}
	if extend {
		// Each member that granted the renewal has promised not to agree to another primary for one TTL. The lease
		// counts from before the request, so it expires before any of those promises. If this write fails, the other
		// process (sidecar or standby fence process) only sees an earlier expiry.
		_ = h.publish(func(s *HolderState) { s.ExpiresAt = max(s.ExpiresAt, sentAt+lease.TTL) })
	}
	return nil
}

// sidecarDownError means that a connected replica's host refused the connection to its sidecar.
type sidecarDownError struct{ Member }

func (e sidecarDownError) Error() string { return "the sidecar on " + e.Name + " is not running" }

// answerError is an error that a voter has sent, as opposed to a failure to reach it.
type answerError interface {
	error
	Answer() string
}

// arbiterError means that an arbiter is unreachable. A refusal is different: there may be a new primary.
type arbiterError struct{ error }

func (e arbiterError) Unwrap() error { return e.error }

// requestVote asks member m to grant a renewal of the primary lease, and returns nil if it does. The primary always
// grants its own renewal. attached says that m's mysqld is connected to this one as a replica. If such a member's
// sidecar port refuses the connection, the result is a sidecarDownError. If m is an arbiter that does not answer, the
// result is an arbiterError.
func (h *LeaseHolder) requestVote(
	ctx context.Context, lease *LeaseConfig, m Member, req model.LeaseRenewal, attached bool,
) error {
	if m.Name == lease.Node {
		return nil
	}
	grant, err := h.opts.Node.Renew(ctx, m.Name, m.SidecarAddr, req)
	_, answered := errors.AsType[answerError](err)
	switch {
	case err == nil:
		h.noteGrant(grant)
		return nil
	case m.Arbiter && !answered:
		return arbiterError{fmt.Errorf("%s: %w", m.Name, err)}
	case attached && errors.Is(err, syscall.ECONNREFUSED):
		return sidecarDownError{m}
	}
	return fmt.Errorf("%s: %w", m.Name, err)
}

// onlySidecarsDown reports whether a lease renewal may succeed without a quorum, given the errors of the members that
// did not grant it. Each error must come from a replica whose sidecar is stopped but whose mysqld still answers, or
// from an unreachable arbiter. Those arbiters must be too few to form a quorum on their own.
func (h *LeaseHolder) onlySidecarsDown(ctx context.Context, lease *LeaseConfig, failures []error) bool {
	ofDataNodes := slices.DeleteFunc(slices.Clone(failures), func(err error) bool {
		_, arbiter := errors.AsType[arbiterError](err)
		return arbiter
	})
	if len(failures)-len(ofDataNodes) > len(lease.Members)/2 {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, lease.interval())
	defer cancel()
	return !slices.ContainsFunc(ofDataNodes, func(err error) bool {
		down, ok := errors.AsType[sidecarDownError](err)
		return !ok || h.opts.Node.ProbeTCP(ctx, down.MySQLAddr) != nil
	})
}
