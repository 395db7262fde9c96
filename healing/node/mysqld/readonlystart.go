package mysqld

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"resilver/healing/node/service"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// ReadOnlyStart orders the changes to the file that makes mysqld start read-only. The zero value is ready to use.
type ReadOnlyStart struct {
	writes statedir.Queue

	removals atomic.Uint64 // how many removals have been requested
	undone   atomic.Uint64 // how many of them preceded the last successful write
}

// Wait returns once all changes have completed, including those that timed out.
func (r *ReadOnlyStart) Wait() { r.writes.Wait() }

// removed reports whether a removal was requested after the last successful write.
func (r *ReadOnlyStart) removed() bool { return r.removals.Load() > r.undone.Load() }

func (m *Instance) readOnlyStart() *ReadOnlyStart { return cmp.Or(m.ReadOnlyStart, &ReadOnlyStart{}) }

// EnableReadOnlyStart makes the service manager start mysqld read-only from now on, if it supports that.
// The setting survives reboots and rebuilds.
func (m *Instance) EnableReadOnlyStart() error { return m.enableReadOnlyStart(statedir.NoTimeout) }

// DisableReadOnlyStart undoes EnableReadOnlyStart.
func (m *Instance) DisableReadOnlyStart() error { return m.disableReadOnlyStart(statedir.NoTimeout) }

// ReadOnlyStartEnabled reports whether EnableReadOnlyStart is in effect.
func (m *Instance) ReadOnlyStartEnabled() bool {
	return service.ReadOnlyStartEnabled(service.ReadOnlyEnvPath(m.StateDir))
}

func (m *Instance) enableReadOnlyStart(timeout time.Duration) error {
	file := m.readOnlyStart()
	removals := file.removals.Load()
	return file.writes.Write(timeout, func() error {
		err := statedir.Save(service.ReadOnlyEnvPath(m.StateDir), []byte(service.ReadOnlyEnv))
		if err == nil {
			file.undone.Store(removals)
		}
		return err
	})
}

func (m *Instance) disableReadOnlyStart(timeout time.Duration) error {
	file := m.readOnlyStart()
	file.removals.Add(1)
	return file.writes.Write(timeout, func() error { return statedir.Remove(service.ReadOnlyEnvPath(m.StateDir)) })
}

// inspectTimeout is how long a BoundedInstance waits for a check that reads the datadir and runs programs.
const inspectTimeout = 5 * time.Second

// BoundedInstance is an Instance for the role reconciler, which must not wait for a hung disk. A rebuild uses the
// Instance itself, and waits. Instance.ReadOnlyStart must be set.
type BoundedInstance struct {
	*Instance

	enabled        statedir.Reader[bool]
	startsReadOnly statedir.Reader[outcome[bool]]
	origins        statedir.Reader[outcome[[]string]]
	binlogEnd      statedir.Reader[outcome[string]]
	process        statedir.Reader[outcome[proc.Identity]]
}

// EnableReadOnlyStart may return [statedir.ErrTimeout]. The change is then made when the disk returns, unless a newer
// one has replaced it.
func (b *BoundedInstance) EnableReadOnlyStart() error {
	return b.enableReadOnlyStart(statedir.SyncTimeout)
}

// DisableReadOnlyStart may time out like EnableReadOnlyStart.
func (b *BoundedInstance) DisableReadOnlyStart() error {
	return b.disableReadOnlyStart(statedir.SyncTimeout)
}

// ReadOnlyStartEnabled returns the last known value while the disk hangs. It returns false if a removal has been
// queued since, because the file still exists but will not stay.
func (b *BoundedInstance) ReadOnlyStartEnabled() bool {
	file := b.ReadOnlyStart
	removing := file.removed() && file.writes.Busy()
	enabled, err := b.enabled.Read(statedir.ShortTimeout, b.Instance.ReadOnlyStartEnabled)
	if removing || err != nil && file.removed() {
		return false
	}
	return enabled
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
