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
	// writeDeadline is how long a write of raft's may take before the node
	// gives up its place in the group: a leader whose disk hangs is otherwise
	// never replaced.
	writeDeadline = 5 * time.Second
	lockTimeout   = time.Second
	// diskRetryInterval is how often a disk that failed is tried again.
	diskRetryInterval = 5 * time.Second
	ballastBytes      = 1 << 20
)

// backend is raft's log and stable store.
type backend interface {
	raft.LogStore
	raft.StableStore
	Close() error
}

// openBackend opens the store, and refuses one that another process has open.
func openBackend(dir string) (backend, error) {
	s, err := raftboltdb.New(raftboltdb.Options{
		Path:        filepath.Join(dir, storeFile),
		BoltOptions: &bbolt.Options{Timeout: lockTimeout},
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, fmt.Errorf("open raft store: another process has %s open", dir)
	}
	if errors.Is(err, bolterrors.ErrInvalid) || errors.Is(err, bolterrors.ErrChecksum) || errors.Is(err, bolterrors.ErrVersionMismatch) {
		return nil, damagedStateError(dir, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open raft store: %w", err)
	}
	return s, nil
}

// isKeyNotFound says that a key was never set.
func isKeyNotFound(err error) bool {
	return errors.Is(err, raftboltdb.ErrKeyNotFound) || err != nil && err.Error() == "not found"
}

// bindIncarnation ties a store to an incarnation at its first use.
func bindIncarnation(s raft.StableStore, dir, inc string) error {
	old, err := s.Get(incarnationKey)
	if err != nil && !isKeyNotFound(err) {
		return damagedStateError(dir, err)
	}
	if len(old) == 0 {
		if err := s.Set(incarnationKey, []byte(inc)); err != nil {
			return fmt.Errorf("write raft store: %w", err)
		}
		return nil
	}
	if string(old) != inc {
		return damagedStateError(dir, fmt.Errorf("the log belongs to incarnation %s, node-id says %s", old, inc))
	}
	return nil
}

// guardedStore puts a deadline on each write of raft's, and never lets raft
// see one fail: raft panics where it cannot save its term, and a leader goes
// on leading while its disk hangs. At the first write that fails or is late
// the fence falls, and the writing goroutine of raft ends there, as it would
// if the process died; raft is then taken down and started again from what the
// disk holds.
type guardedStore struct {
	backend
	dir       string
	onFailure func(error)

	mu     sync.Mutex
	broken bool
	writes sync.WaitGroup // writes under way, also the late ones

	// ballastMu is held from the removal of the ballast until the write that needs its space is done.
	ballastMu sync.Mutex
}

func (s *guardedStore) StoreLog(l *raft.Log) error {
	return s.write(func() error { return s.backend.StoreLog(l) })
}

func (s *guardedStore) StoreLogs(l []*raft.Log) error {
	return s.write(func() error { return s.backend.StoreLogs(l) })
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

// write runs one write, and returns only its success.
func (s *guardedStore) write(do func() error) error {
	s.mu.Lock()
	if s.broken {
		s.mu.Unlock()
		runtime.Goexit()
	}
	result := make(chan error, 1)
	s.writes.Go(func() {
		err := do()
		if statedir.IsDiskFull(err) {
			err = s.retryWithoutBallast(do)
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
	if err == nil {
		return nil
	}
	s.mu.Lock()
	s.broken = true
	s.mu.Unlock()
	s.onFailure(fmt.Errorf("write raft store: %w", err))
	runtime.Goexit()
	return nil
}

// retryWithoutBallast repeats a write in the space that the ballast has kept. It does so even if the ballast is gone
// already: a concurrent write, or a failed attempt to restore the ballast, may have just freed that space.
func (s *guardedStore) retryWithoutBallast(do func() error) error {
	s.ballastMu.Lock()
	defer s.ballastMu.Unlock()

	_ = os.Remove(filepath.Join(s.dir, ballastFile))
	return do()
}

// restoreBallast calls recreateBallastIfSpace, unless a write is about to use the ballast's space. The check for free space
// cannot tell that, because statfs does not show a user's quota.
func (s *guardedStore) restoreBallast() error {
	if !s.ballastMu.TryLock() {
		return nil // the caller tries again at its next tick
	}
	defer s.ballastMu.Unlock()

	return recreateBallastIfSpace(s.dir)
}

// Close waits for late writes, then closes the store. What of raft still
// writes after it ends as after a failure.
func (s *guardedStore) Close() error {
	s.mu.Lock()
	s.broken = true
	s.mu.Unlock()
	s.writes.Wait()
	return s.backend.Close()
}

// createBallast keeps a little space for the moment the disk is full, and proves
// that the disk can be written.
func createBallast(dir string) error {
	path := filepath.Join(dir, ballastFile)
	if st, err := os.Stat(path); err == nil && st.Size() == ballastBytes {
		return nil
	}
	return writeSynced(path, make([]byte, ballastBytes))
}

// DiskReserveUsed says that raft in dir has needed the space that it kept for a full disk,
// and has not got it back.
func DiskReserveUsed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, ballastFile))
	return errors.Is(err, os.ErrNotExist)
}

// recreateBallastIfSpace lays the ballast again once there is plenty of space.
func recreateBallastIfSpace(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, ballastFile)); err == nil {
		return nil
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return fmt.Errorf("check free disk space: %w", err)
	}
	if fs.Bavail*uint64(fs.Bsize) < 64*ballastBytes {
		return nil
	}
	return createBallast(dir)
}

// checkDiskWritable proves that the disk takes a write again.
func checkDiskWritable(dir string) error {
	if err := createBallast(dir); err != nil {
		return err
	}
	path := filepath.Join(dir, "probe")
	defer os.Remove(path)
	return writeSynced(path, make([]byte, 4096))
}

func writeSynced(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("write raft directory: %w", err)
	}
	_, err = f.Write(b)
	err = errors.Join(err, f.Sync(), f.Close())
	if err != nil {
		_ = os.Remove(path)
		return fmt.Errorf("write raft directory: %w", err)
	}
	return nil
}
