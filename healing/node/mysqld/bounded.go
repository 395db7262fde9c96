package mysqld

import (
	"context"
	"errors"
	"time"

	"resilver/healing/node/service"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// inspectTimeout is how long a BoundedInstance waits for a check that reads the datadir and runs programs.
const inspectTimeout = 5 * time.Second

// BoundedInstance is an Instance for the role reconciler, which must not wait for a hung disk. A rebuild uses the
// Instance itself, and waits. Instance.ReadOnlyStart must be set.
type BoundedInstance struct {
	*Instance

	holdDeleted    statedir.Reader[bool]
	startsReadOnly statedir.Reader[outcome[bool]]
	origins        statedir.Reader[outcome[[]string]]
	binlogEnd      statedir.Reader[outcome[string]]
	process        statedir.Reader[outcome[proc.Identity]]
}

// HoldForRole takes the hold [ForRole], or restores it if its file was deleted. A hold that was saved before needs no
// disk. Otherwise it may return [statedir.ErrTimeout], and the change is made when the disk returns.
func (b *BoundedInstance) HoldForRole() error {
	if b.ReadOnlyStart.settled(ForRole, true) {
		deleted, err := b.holdDeleted.Read(statedir.ShortTimeout, func() bool {
			return !service.ReadOnlyStartEnabled(service.ReadOnlyEnvPath(b.StateDir))
		})
		if !deleted || errors.Is(err, statedir.ErrTimeout) {
			return nil
		}
	}
	return b.setReadOnlyHold(ForRole, true, statedir.SyncTimeout)
}

// ReleaseForRole releases the hold [ForRole]. It may time out like HoldForRole.
func (b *BoundedInstance) ReleaseForRole() error {
	if b.ReadOnlyStart.settled(ForRole, false) {
		return nil
	}
	return b.setReadOnlyHold(ForRole, false, statedir.SyncTimeout)
}

// CanStartReadOnly is [Instance.CanStartReadOnly], but may return [statedir.ErrTimeout].
func (b *BoundedInstance) CanStartReadOnly(ctx context.Context, obs state.Observation) (bool, error) {
	return inspect(&b.startsReadOnly, func() (bool, error) { return b.Instance.CanStartReadOnly(ctx, obs) })
}

// Process is [Instance.Process], but may return [statedir.ErrTimeout].
func (b *BoundedInstance) Process(ctx context.Context, obs state.Observation) (proc.Identity, error) {
	return inspect(&b.process, func() (proc.Identity, error) { return b.Instance.Process(ctx, obs) })
}

// ReadOnlyAtStart is [Instance.ReadOnlyAtStart], but may return [statedir.ErrTimeout].
func (b *BoundedInstance) ReadOnlyAtStart(ctx context.Context, obs state.Observation) ([]string, error) {
	return inspect(&b.origins, func() ([]string, error) { return b.Instance.ReadOnlyAtStart(ctx, obs) })
}

// BinlogEnd returns the name and size of the newest binary log on disk. It also works if mysqld is down.
func (b *BoundedInstance) BinlogEnd() (string, error) {
	return inspect(&b.binlogEnd, func() (string, error) {
		last, err := b.LastSeenReader.LastSeen()
		if err != nil {
			return "", err
		}
		return binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false).End()
	})
}

type outcome[T any] struct {
	value T
	err   error
}

// inspect returns the result of check, and never an earlier one.
func inspect[T any](reader *statedir.Reader[outcome[T]], check func() (T, error)) (T, error) {
	result, err := reader.Read(inspectTimeout, func() outcome[T] {
		value, err := check()
		return outcome[T]{value, err}
	})
	if err != nil {
		return *new(T), err
	}
	return result.value, result.err
}
