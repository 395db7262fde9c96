package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/statedir"
)

const (
	// writeDeadline is how long a write to the Raft store may take before this node stops participating in the
	// cluster. Without it, a leader whose disk hangs would never be replaced.
	writeDeadline = 5 * time.Second
	// lockTimeout is how long to wait for another process to unlock the store.
	lockTimeout = time.Second
	// diskRetryInterval is how often a failed disk is tried again.
	diskRetryInterval = 5 * time.Second
	// ballastBytes is the size of the ballast, a file that reserves disk space and is deleted when the disk is full.
	ballastBytes = 1 << 20
	// minFreeForBallast is how much space must be free before a deleted ballast is created again.
	minFreeForBallast = 64 * ballastBytes
)

// backend is Raft's log store and stable store.
type backend interface {
	raft.LogStore
	raft.StableStore
	Close() error
}

// openBackend opens the Raft store in dir. It fails if another process has the store open.
func openBackend(dir string) (backend, error) {
	store, err := raftboltdb.New(raftboltdb.Options{
		Path:        filepath.Join(dir, storeFile),
		BoltOptions: &bbolt.Options{Timeout: lockTimeout},
	})

	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, fmt.Errorf("open raft store: another process has %s open", dir)
	case errors.Is(err, bolterrors.ErrInvalid), errors.Is(err, bolterrors.ErrChecksum),
		errors.Is(err, bolterrors.ErrVersionMismatch):
		return nil, damagedStateError(dir, err)
	case err != nil:
		return nil, fmt.Errorf("open raft store: %w", err)
	}
	return store, nil
}

// isKeyNotFound reports whether an error from a stable store means that the key was never set.
func isKeyNotFound(err error) bool {
	return errors.Is(err, raftboltdb.ErrKeyNotFound) || err != nil && err.Error() == "not found"
}

// bindIncarnation checks that the Raft store belongs to the given incarnation, which is the random part of this node's
// Raft id. It returns an error if the store records a different one. If the store records none yet, the given one is
// written to it.
func bindIncarnation(store raft.StableStore, dir, incarnation string) error {
	recorded, err := store.Get(incarnationKey)
	if err != nil && !isKeyNotFound(err) {
		return damagedStateError(dir, err)
	}

	if len(recorded) == 0 {
		if err := store.Set(incarnationKey, []byte(incarnation)); err != nil {
			return fmt.Errorf("write raft store: %w", err)
		}
		return nil
	}
	if string(recorded) != incarnation {
		return damagedStateError(dir, fmt.Errorf("the log belongs to incarnation %s, node-id says %s", recorded, incarnation))
	}
	return nil
}

// guardedStore puts a deadline on every write to the Raft store, and never lets Raft see a write fail. Raft panics if
// it cannot save its term, and a leader keeps leading while its disk hangs.
//
// When a write fails or times out, guardedStore calls onFailure and terminates the writing goroutine, as if the process
// had crashed there. The Node then shuts Raft down, and restarts it from what is on disk.
type guardedStore struct {
	backend
	dir       string
	onFailure func(error)

	mu     sync.Mutex
	broken bool           // a write has failed, or the store is closed
	writes sync.WaitGroup // the writes in progress, including those that have timed out

	// ballastMu is held from the removal of the ballast until the write that needs its space is done.
	ballastMu sync.Mutex
}

func (s *guardedStore) StoreLog(log *raft.Log) error {
	return s.write(func() error { return s.backend.StoreLog(log) })
}

func (s *guardedStore) StoreLogs(logs []*raft.Log) error {
	return s.write(func() error { return s.backend.StoreLogs(logs) })
}

func (s *guardedStore) DeleteRange(first, last uint64) error {
	return s.write(func() error { return s.backend.DeleteRange(first, last) })
}

func (s *guardedStore) Set(key, value []byte) error {
	return s.write(func() error { return s.backend.Set(key, value) })
}

func (s *guardedStore) SetUint64(key []byte, value uint64) error {
	return s.write(func() error { return s.backend.SetUint64(key, value) })
}

// write runs doWrite, which is one write to the Raft store, and returns nil if it succeeds. It never returns an error,
// because Raft panics if it cannot save its term. If the write fails or times out, it marks the store as broken,
// reports that to s.onFailure, and ends the calling goroutine with runtime.Goexit. On a store that is already broken,
// it ends the goroutine at once.
func (s *guardedStore) write(doWrite func() error) error {
	s.mu.Lock()
	if s.broken {
		s.mu.Unlock()
		runtime.Goexit()
	}
	result := make(chan error, 1)
	s.writes.Go(func() {
		err := doWrite()
		if statedir.IsDiskFull(err) {
			err = s.retryWithoutBallast(doWrite)
		}
		result <- err
	})
	s.mu.Unlock()

	var err error
	select {
	case err = <-result:
	case <-time.After(writeDeadline):
		err = fmt.Errorf("the disk did not respond for %s", writeDeadline)
	}

	if err != nil {
		s.markBroken()
		s.onFailure(fmt.Errorf("write raft store: %w", err))
		runtime.Goexit()
	}
	return nil
}

// markBroken sets s.broken. From then on, guardedStore.write terminates the calling goroutine instead of writing.
func (s *guardedStore) markBroken() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.broken = true
}

// retryWithoutBallast deletes the ballast file, which reserves disk space, and repeats a write that failed on a full
// disk. It repeats the write even if the file is gone already: a concurrent write, or a failed attempt to restore the
// file, may have just freed that space.
func (s *guardedStore) retryWithoutBallast(doWrite func() error) error {
	s.ballastMu.Lock()
	defer s.ballastMu.Unlock()

	_ = os.Remove(filepath.Join(s.dir, ballastFile))
	return doWrite()
}

// restoreBallast recreates the ballast file if it is missing and the disk has plenty of free space. That file reserves
// disk space for the Raft log. When a write fails on a full disk, retryWithoutBallast deletes the file and repeats the
// write, holding ballastMu. restoreBallast does nothing during that time, so that it cannot take the freed space away.
// Checking the free space would not be enough, because statfs does not show a user's quota.
func (s *guardedStore) restoreBallast() error {
	if !s.ballastMu.TryLock() {
		return nil // the caller tries again at its next tick
	}
	defer s.ballastMu.Unlock()

	return recreateBallastIfSpace(s.dir)
}

// Close waits for the writes in progress, and then closes the backend. It first marks the store as broken, so that any
// later write terminates its goroutine instead of reaching the backend.
func (s *guardedStore) Close() error {
	s.markBroken()
	s.writes.Wait()
	return s.backend.Close()
}

// createBallast writes the ballast file in dir, unless it already exists with its full size. The file reserves disk
// space that the Raft log can use when the disk is full. Writing it also proves that the disk accepts writes.
func createBallast(dir string) error {
	path := filepath.Join(dir, ballastFile)
	if info, err := os.Stat(path); err == nil && info.Size() == ballastBytes {
		return nil
	}
	return writeSynced(path, make([]byte, ballastBytes))
}

// DiskReserveUsed reports whether the ballast file in dir is missing. That file reserves disk space for the Raft log.
// It is deleted when the disk is full, and created again once there is enough space.
func DiskReserveUsed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, ballastFile))
	return errors.Is(err, os.ErrNotExist)
}

// recreateBallastIfSpace creates the ballast file, which reserves disk space for the Raft log, if it is missing and the
// disk has plenty of free space.
func recreateBallastIfSpace(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, ballastFile)); err == nil {
		return nil
	}

	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return fmt.Errorf("check free disk space: %w", err)
	}
	if stat.Bavail*uint64(stat.Bsize) < minFreeForBallast {
		return nil
	}
	return createBallast(dir)
}

// checkDiskWritable returns nil if dir can hold the file that reserves disk space for the Raft log (the ballast), and
// accepts a further synced write.
func checkDiskWritable(dir string) error {
	if err := createBallast(dir); err != nil {
		return err
	}

	path := filepath.Join(dir, "probe")
	defer os.Remove(path)
	return writeSynced(path, make([]byte, 4096))
}

// writeSynced writes a file and syncs it to disk. It removes the file if the write fails.
func writeSynced(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("write raft directory: %w", err)
	}

	_, err = file.Write(data)
	err = errors.Join(err, file.Sync(), file.Close())
	if err != nil {
		_ = os.Remove(path)
		return fmt.Errorf("write raft directory: %w", err)
	}
	return nil
}
