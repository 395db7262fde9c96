package fence

import (
	"errors"
	"sync"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// DiskStore is storage whose operations may block for ever; see [FileStore].
type DiskStore interface {
	Store
	DrainMark
}

// BoundedStore implements [Store] and [DrainMark] for one holder, so that a hung disk delays neither renewals nor
// fencing. A read that times out returns the last known value, and a write returns [statedir.ErrTimeout].
//
// While the disk hangs, the holders do not see each other's state. Each then renews and enforces the lease on its own.
type BoundedStore struct {
	disk DiskStore

	configWrites statedir.Queue
	slotWrites   statedir.Queue // a holder writes only its own slot
	drainWrites  statedir.Queue

	config         statedir.Reader[loadedConfig]
	sidecarSlot    statedir.Reader[HolderState]
	standbySlot    statedir.Reader[HolderState]
	standbyRunning statedir.Reader[bool]
	drained        statedir.Reader[*proc.Identity] // nil if the process that was asked about is not drained

	mu       sync.Mutex
	enforced *loadedConfig // what the holder last loaded or saved successfully; nil if unknown
}

type loadedConfig struct {
	lease *LeaseConfig
	err   error
}

// NewBoundedStore wraps disk in a store whose reads and writes time out, so that a hung disk cannot block fencing.
func NewBoundedStore(disk DiskStore) *BoundedStore { return &BoundedStore{disk: disk} }

// LoadLeaseConfig returns the saved lease, or nil if there is none. If the disk does not respond in time, it returns an
// error, and the caller keeps the lease that it has.
func (b *BoundedStore) LoadLeaseConfig() (*LeaseConfig, error) {
	loaded, err := b.config.Read(statedir.ShortTimeout, func() loadedConfig {
		lease, err := b.disk.LoadLeaseConfig()
		return loadedConfig{lease, err}
	})
	if err != nil {
		return nil, err
	}
	if loaded.err != nil {
		return nil, loaded.err
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	b.enforced = &loaded
	return loaded.lease, nil
}

// SaveLeaseConfig saves the lease, or removes the saved one if lease is nil. If the write times out, it returns an
// error, and queues a second write that restores the previous lease once the disk responds. That is needed because the
// sidecar keeps its previous lease after an error, and the standby fence process must not enforce a different one.
func (b *BoundedStore) SaveLeaseConfig(lease *LeaseConfig) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	err := b.configWrites.Write(statedir.SyncTimeout, func() error { return b.disk.SaveLeaseConfig(lease) })
	switch {
	case err == nil:
		b.enforced = &loadedConfig{lease: lease}
	case errors.Is(err, statedir.ErrTimeout) && b.enforced != nil:
		previous := b.enforced.lease
		b.configWrites.Submit(func() error { return b.disk.SaveLeaseConfig(previous) })
	}
	return err
}

// Read returns the state that one of the two fencing processes has published. The parameter standby selects the standby
// fence process instead of the sidecar. If the disk does not respond in time, Read returns the last state that it has
// read.
func (b *BoundedStore) Read(standby bool) HolderState {
	slot := &b.sidecarSlot
	if standby {
		slot = &b.standbySlot
	}
	return slot.Latest(func() HolderState { return b.disk.Read(standby) })
}

// Write publishes the state of one of the two fencing processes. The parameter standby selects the standby fence
// process instead of the sidecar. If the disk does not respond in time, Write returns an error, and the newest state is
// written once the disk responds.
func (b *BoundedStore) Write(standby bool, s HolderState) error {
	return b.slotWrites.Write(statedir.ShortTimeout, func() error { return b.disk.Write(standby, s) })
}

// StandbyRunning reports whether the standby fence process is running. If the disk does not respond in time, it returns
// the last known answer.
func (b *BoundedStore) StandbyRunning() bool { return b.standbyRunning.Latest(b.disk.StandbyRunning) }

// Drained reports whether the clients of the mysqld process p were disconnected for a shutdown. If the disk does not
// respond in time, it returns the last known answer.
func (b *BoundedStore) Drained(p proc.Identity) bool {
	drained := b.drained.Latest(func() *proc.Identity {
		if b.disk.Drained(p) {
			return &p
		}
		return nil
	})
	return drained != nil && *drained == p
}

// ClearDrained removes the record that mysqld's clients were disconnected for a shutdown. It fails if the disk does not
// respond in time.
func (b *BoundedStore) ClearDrained() error {
	return b.drainWrites.Write(statedir.ShortTimeout, b.disk.ClearDrained)
}

// Wait returns once all writes have completed, including those that timed out.
func (b *BoundedStore) Wait() {
	b.configWrites.Wait()
	b.slotWrites.Wait()
	b.drainWrites.Wait()
}
