package accounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/threads"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

const (
	// errnoAccessDenied is the error of a receiver whose password is refused.
	errnoAccessDenied = 1045
	// maxSourceBackoff is between tries to give a replica its password.
	maxSourceBackoff = 30 * time.Second
)

// sourcePasswordState is what is known of the password that this replica has stored.
type sourcePasswordState struct {
	// verifiedSource is the source for which the wanted one was seen stored. To read it takes several
	// statements, and one that is changed to another shows by being refused.
	verifiedSource string
	failingSince   time.Time // since when the receiver has an error
	backoff        backoff
}

// reconcileSourcePassword gives a replica the wanted password. Its connection outlasts a change of the account,
// so it goes on until the source is known to take the new one.
func (k *Reconciler) reconcileSourcePassword(ctx context.Context, sources []state.SourceStatus, accountRight bool) error {
	s := &k.progress.source
	i := slices.IndexFunc(sources, func(src state.SourceStatus) bool { return src.User == k.opts.User })
	if i < 0 || k.opts.Primary() && sources[i].BothStopped() { // what a primary has left of its time as a replica
		*s = sourcePasswordState{}
		return nil
	}
	src := sources[i]
	if src.Receiver.Errno == 0 || s.failingSince.IsZero() {
		s.failingSince = time.Now()
	}
	refused := src.Receiver.Errno == errnoAccessDenied
	if s.verifiedSource == src.Address() && !refused {
		return nil
	}
	s.verifiedSource = ""
	c, err := k.opts.Source(ctx)
	if err != nil {
		return fmt.Errorf("read the replica's stored source credentials: %w", err)
	}
	if c.Password != k.progress.want.Replication {
		receiver := state.SourceStatus{Receiver: src.Receiver}
		switch {
		case receiver.StoppedByOperator(time.Since(s.failingSince)):
			err = pendingError("an operator stopped the I/O thread")
		case !accountRight && !refused:
			err = pendingError("the password change has not replicated to it yet")
		case !s.backoff.hasElapsed():
			err = s.backoff.lastErr
		default:
			err = k.storeSourcePassword(ctx, c)
			s.backoff.recordAttempt(busyInterval, maxSourceBackoff, cmp.Or[error](err, pendingError("the correct password was set a moment ago")))
		}
	}
	if err != nil {
		return fmt.Errorf("the replica's source password does not match the cluster secret: %w", err)
	}
	s.verifiedSource = src.Address()
	return nil
}

func (k *Reconciler) storeSourcePassword(ctx context.Context, c mysql.SourceConfig) error {
	c.Password = k.progress.want.Replication
	if err := mysql.TryLogin(ctx, c); err != nil && !errors.Is(err, mysql.ErrLoginUntested) {
		return err
	}
	if err := k.checkMayChange(ctx); err != nil {
		return err
	}

	setPassword := func(ctx context.Context) error { return k.opts.Server.SetSourcePassword(ctx, c) }
	if err := k.opts.Threads.Cycle(ctx, threads.Password, setPassword); err != nil {
		return err
	}
	k.opts.Logger.Info("updated the replica's source password to match the current cluster secret")
	return nil
}
