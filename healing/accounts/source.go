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
	// accessDenied is the error of a receiver whose password is refused.
	accessDenied = 1045
	// longestSourcePause is between tries to give a replica its password.
	longestSourcePause = 30 * time.Second
)

// sourcePasswordState is what is known of the password that this replica has stored.
type sourcePasswordState struct {
	// rightFor is the source for which the wanted one was seen stored. To read it takes several
	// statements, and one that is changed to another shows by being refused.
	rightFor string
	failing  time.Time // since when the receiver has an error
	pause    backoff
}

// keepSource gives a replica the wanted password. Its connection outlasts a change of the account,
// so it goes on until the source is known to take the new one.
func (k *Reconciler) keepSource(ctx context.Context, sources []state.SourceStatus, accountRight bool) error {
	s := &k.work.source
	i := slices.IndexFunc(sources, func(src state.SourceStatus) bool { return src.User == k.o.User })
	if i < 0 || k.o.Primary() && sources[i].BothStopped() { // what a primary has left of its time as a replica
		*s = sourcePasswordState{}
		return nil
	}
	src := sources[i]
	if src.Receiver.Errno == 0 || s.failing.IsZero() {
		s.failing = time.Now()
	}
	refused := src.Receiver.Errno == accessDenied
	if s.rightFor == src.Address() && !refused {
		return nil
	}
	s.rightFor = ""
	c, err := k.o.Source(ctx)
	if err != nil {
		return fmt.Errorf("read the replica's stored source credentials: %w", err)
	}
	if c.Password != k.work.want.Replication {
		receiver := state.SourceStatus{Receiver: src.Receiver}
		switch {
		case receiver.StoppedByOperator(time.Since(s.failing)):
			err = pendingError("an operator stopped the I/O thread")
		case !accountRight && !refused:
			err = pendingError("the password change has not replicated to it yet")
		case !s.pause.over():
			err = s.pause.why
		default:
			err = k.store(ctx, c)
			s.pause.grow(busyPace, longestSourcePause, cmp.Or[error](err, pendingError("the correct password was set a moment ago")))
		}
	}
	if err != nil {
		return fmt.Errorf("the replica's source password does not match the cluster secret: %w", err)
	}
	s.rightFor = src.Address()
	return nil
}

func (k *Reconciler) store(ctx context.Context, c mysql.SourceConfig) error {
	c.Password = k.work.want.Replication
	if err := mysql.TryLogin(ctx, c); err != nil && !errors.Is(err, mysql.ErrLoginUntested) {
		return err
	}
	if err := k.mayChange(ctx); err != nil {
		return err
	}

	setPassword := func(ctx context.Context) error { return k.o.Server.SetSourcePassword(ctx, c) }
	if err := k.o.Threads.Cycle(ctx, threads.Password, setPassword); err != nil {
		return err
	}
	k.o.Logger.Info("updated the replica's source password to match the current cluster secret")
	return nil
}
