package rebuild

import (
	"context"
	"errors"
	"fmt"
	"net"

	"resilver/healing/clone/method"
	"resilver/healing/clone/transfer"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
)

// donorError is a clone failure that the donor caused. It does not count against this node's budget, and the next
// attempt uses another donor.
type donorError struct {
	err       error
	transient bool // resolves without intervention, as a restart does
}

func (e *donorError) Error() string { return "donor temporarily excluded: " + e.err.Error() }

func (e *donorError) Unwrap() error { return e.err }

// classifyDonorDial passes on the result of opening a stream from the donor, and wraps a failure in a transient
// [donorError]. Three kinds of error are returned unchanged: lease errors, cancellations, and refusals that the donor
// says are permanent, such as a missing backup tool.
func classifyDonorDial(conn net.Conn, err error) (net.Conn, error) {
	if err == nil || isLeaseError(err) || errors.Is(err, model.ErrNoDonor) || errors.Is(err, context.Canceled) {
		return conn, err
	}
	return conn, &donorError{err: err, transient: true}
}

// isLeaseError reports whether err means that the rebuild lease could not be confirmed: its token is not the current
// one, or there is no quorum.
func isLeaseError(err error) bool {
	return errors.Is(err, model.ErrTokenAhead) || errors.Is(err, model.ErrTokenStale) || errors.Is(err, model.ErrNoQuorum)
}

// attributeToDonor classifies the clone failure err. It wraps err in a [donorError] if the donor is down, refused the
// clone, stalled or reported an error of its own. The result also matches errInterrupted if the connection was lost or
// the donor had to end its backup. Any other error is returned unchanged.
func (r *Rebuild) attributeToDonor(ctx context.Context, err error) error {
	reported, _ := errors.AsType[*transfer.DonorError](err)
	if r.wasInterrupted(err, reported) {
		err = outcomef(errInterrupted, "%w", err)
	}

	_, attributed := errors.AsType[*donorError](err)
	if attributed || isLeaseError(err) {
		return err
	}

	// A backup tool's error does not reveal whether the donor is down, so ask its sidecar.
	ctx, cancel := context.WithTimeout(ctx, preflight.PeerTimeout)
	defer cancel()
	peer, peerErr := r.opts.Peers.State(ctx, r.journal.Record.Donor)
	donor := &peer.Observation

	refused, _ := errors.AsType[*method.RefusedError](err)
	_, stalled := errors.AsType[*method.StallError](err)
	_, streamStalled := errors.AsType[*transfer.StallError](err)

	switch {
	case peerErr != nil && ctx.Err() == nil:
		return &donorError{err: fmt.Errorf("%w: %w", peerErr, err), transient: true}
	case peerErr == nil && !donor.Reachable:
		return &donorError{err: fmt.Errorf("its mysqld is unreachable: %s: %w", donor.Err, err), transient: true}
	case donor.WhyNoCloneConnections() != "":
		return &donorError{err: fmt.Errorf("%s: %w", donor.WhyNoCloneConnections(), err), transient: true}
	case stalled && r.CurrentRecord().Bytes < warmUpBytes: // the login alone transfers a few bytes
		return &donorError{err: fmt.Errorf("it may be locked, for example by a backup: %w", err), transient: true}
	case refused != nil && (refused.Transient() || !refused.RecipientAtFault()):
		return &donorError{err: err, transient: refused.Transient()}
	case stalled, streamStalled, reported != nil && !reported.Blameless:
		return &donorError{err: err, transient: errors.Is(err, errInterrupted)}
	}
	return err
}

// maxInterruptions is the number of consecutive clones that may be interrupted before that counts as a failure.
const maxInterruptions = 3

// wasInterrupted reports whether a clone failed for a reason that may well not recur: a lost connection, a backup that
// the donor had to end, or an overrun of the donor's redo log. It returns false once maxInterruptions consecutive
// clones of this node have been interrupted. donorErr is the error that the donor sent, or nil.
func (r *Rebuild) wasInterrupted(err error, donorErr *transfer.DonorError) bool {
	// A drill (test rebuild) must fail on an overrun, to reveal that the donor's redo log is too small.
	overrun := donorErr != nil && method.IsRedoOverrun(donorErr.Text) && r.kind().ChangesServer()
	endedByDonor := donorErr != nil && donorErr.Blameless
	if !overrun && !endedByDonor && !errors.Is(err, transfer.ErrConnectionLost) {
		return false
	}

	// Interrupted clones do not count as failures. Without this limit, a firewall that resets long connections would
	// therefore never open the circuit breaker, which stops further rebuilds.
	earlier := 0
	for _, rec := range r.opts.Leases.State().History {
		if rec.Node != r.journal.Record.Node || rec.Ended.IsZero() {
			continue
		}
		if rec.Outcome != model.Cancelled || !rec.NotAttempted || rec.Bytes == 0 {
			break
		}
		earlier++
	}
	return earlier < maxInterruptions
}

// cancelOnDonorRepair returns a child of ctx that is cancelled when the donor turns out to have wrong rows that need a
// repair. The clone is then discarded. The attempt does not count towards the limit on this node's rebuild attempts.
func (r *Rebuild) cancelOnDonorRepair(ctx context.Context) (_ context.Context, stop func()) {
	if !r.kind().ChangesServer() || r.journal.Record.Donor == "" {
		return ctx, func() {} // for a drill (test rebuild), cancelOnDrillBlocker watches the donor
	}

	donor, primary := r.journal.Record.Donor, r.journal.Primary
	return cancelOnError(ctx, func() error {
		if !policy.DonorNeedsRepair(r.opts.Cluster.View().StateOf(donor, primary, r.opts.Policy().MaxReportAge)) {
			return nil
		}
		cause := outcomef(errClusterChanged, "%s needs a row repair, and its clone would have the same wrong rows", donor)
		return &donorError{err: cause, transient: true}
	})
}
