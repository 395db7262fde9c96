package accounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

const (
	// errnoAccessDenied is the error number of an I/O thread whose password the source rejects.
	errnoAccessDenied = 1045
	// maxSourceBackoff is the longest delay between attempts to set a replica's source password.
	maxSourceBackoff = 30 * time.Second
)

// sourcePasswordState is what the reconciler knows about the password that this replica has stored for its source.
type sourcePasswordState struct {
	// verifiedSource is the address of the source for which the desired password was found to be stored. Reading the
	// password takes several statements, so it is not read on every pass. If someone changes the stored password,
	// the source rejects the login, which causes another read.
	verifiedSource string
	failingSince   time.Time // when the I/O thread's current error began
	backoff        backoff
}

// reconcileSourcePassword makes a replica store the desired password for logging in to its source. It does nothing if
// the server replicates with an account that resilver does not manage. It postpones the change until the source is
// known to accept the new password. The delay is harmless, because an established replication connection survives a
// password change.
func (r *Reconciler) reconcileSourcePassword(
	ctx context.Context, sources []state.SourceStatus, accountIsCorrect bool,
) error {
	progress := &r.progress.source

	// On a primary, a replication channel whose threads are both stopped is only a leftover from its time as a replica.
	i := slices.IndexFunc(sources, func(source state.SourceStatus) bool { return source.User == r.opts.User })
	if i < 0 || (r.opts.IsPrimary() && sources[i].BothStopped()) {
		*progress = sourcePasswordState{}
		return nil
	}
	source := sources[i]

	if source.Receiver.Errno == 0 || progress.failingSince.IsZero() {
		progress.failingSince = time.Now() // stops advancing when the I/O thread gets an error
	}
	accessDenied := source.Receiver.Errno == errnoAccessDenied
	if progress.verifiedSource == source.Address() && !accessDenied {
		return nil
	}

	progress.verifiedSource = ""
	config, err := r.opts.Source(ctx)
	if err != nil {
		return fmt.Errorf("read the replica's stored source credentials: %w", err)
	}
	if config.Password != r.progress.want.Replication {
		if err := r.updateSourcePasswordIfDue(ctx, source, config, accountIsCorrect); err != nil {
			return fmt.Errorf("the replica's source password does not match the cluster secret: %w", err)
		}
	}
	progress.verifiedSource = source.Address()
	return nil
}

// updateSourcePasswordIfDue replaces the outdated password with which this replica logs in to its source. If the change
// has to wait, it returns an error that says why. The parameter accountIsCorrect says whether the account's new
// password has replicated to this server. The change waits for that, unless the source rejects the old password. It
// also waits while an operator has stopped the I/O thread, and for a while after an earlier attempt.
func (r *Reconciler) updateSourcePasswordIfDue(
	ctx context.Context, source state.SourceStatus, config mysql.SourceConfig, accountIsCorrect bool,
) error {
	progress := &r.progress.source
	receiverOnly := state.SourceStatus{Receiver: source.Receiver}
	accessDenied := source.Receiver.Errno == errnoAccessDenied
	switch {
	case receiverOnly.StoppedByOperator(time.Since(progress.failingSince)):
		return pendingError("an operator stopped the I/O thread")
	case !accountIsCorrect && !accessDenied:
		return pendingError("the password change has not replicated to it yet")
	case !progress.backoff.hasElapsed():
		return progress.backoff.lastErr
	}

	// Back off after a success too, in case the password is found to be wrong again.
	err := r.storeSourcePassword(ctx, config)
	reason := cmp.Or[error](err, pendingError("the correct password was set a moment ago"))
	progress.backoff.recordAttempt(busyInterval, maxSourceBackoff, reason)
	return err
}

// storeSourcePassword tests the desired password at the source if possible, and then stores it on this replica. It
// stops the replica's replication threads for the change, and restarts them afterwards.
func (r *Reconciler) storeSourcePassword(ctx context.Context, config mysql.SourceConfig) error {
	config.Password = r.progress.want.Replication
	if err := r.opts.TryLogin(ctx, config); err != nil && !errors.Is(err, mysql.ErrLoginUntested) {
		return err
	}
	if err := r.checkMayChange(ctx); err != nil {
		return err
	}

	if err := r.opts.Replication.SetPassword(ctx, config); err != nil {
		return err
	}
	r.opts.Logger.Info("updated the replica's source password to match the current cluster secret")
	return nil
}
