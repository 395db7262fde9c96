package consensus

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

// faultyDisk is a Raft store whose writes can be made to hang or fail.
type faultyDisk struct {
	backend
	mu   sync.Mutex
	hang chan struct{} // if set, writes block until it is closed
	fail func() error  // if set, it is called before each write, and its error fails the write
}

func (d *faultyDisk) write(do func() error) error {
	d.mu.Lock()
	hang, fail := d.hang, d.fail
	d.mu.Unlock()
	if hang != nil {
		<-hang
	}
	if fail != nil {
		if err := fail(); err != nil {
			return err
		}
	}
	return do()
}

func (d *faultyDisk) StoreLog(l *raft.Log) error {
	return d.write(func() error { return d.backend.StoreLog(l) })
}
func (d *faultyDisk) StoreLogs(l []*raft.Log) error {
	return d.write(func() error { return d.backend.StoreLogs(l) })
}
func (d *faultyDisk) SetUint64(k []byte, v uint64) error {
	return d.write(func() error { return d.backend.SetUint64(k, v) })
}
func (d *faultyDisk) Set(k, v []byte) error {
	return d.write(func() error { return d.backend.Set(k, v) })
}

// withFaultyDisks runs a test with a running cluster in which every node has a faultyDisk.
func withFaultyDisks(t *testing.T, do func(t *testing.T, tc *testCluster, disks map[string]*faultyDisk)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, threeNodes()...)
		defer tc.stopAll()
		disks := map[string]*faultyDisk{}
		for _, name := range tc.names {
			d := &faultyDisk{}
			disks[name] = d
			tc.hosts[name].tune = func(o *Options) {
				o.openBackend = func(dir string) (backend, error) {
					b, err := openUnsynced(dir)
					d.mu.Lock()
					defer d.mu.Unlock()
					d.backend = b
					return d, err
				}
			}
		}
		tc.startAll()
		tc.leader()
		do(t, tc, disks)
	})
}

// The node keeps renewing its lease through the other nodes, and rejoins when its disk recovers.
func TestLeaderWithAHungDiskIsReplaced(t *testing.T) {
	withFaultyDisks(t, func(t *testing.T, tc *testCluster, disks map[string]*faultyDisk) {
		lead := tc.leader()
		l := tc.mustAcquire(lead, "a", tc.otherNode(lead))
		d := disks[lead]
		d.mu.Lock()
		d.hang = make(chan struct{})
		d.mu.Unlock()
		// The next renewal is the write that hangs.
		began := time.Now()
		next := ""
		tc.waitUntil("another leader", func() bool {
			for _, n := range tc.names {
				if s := tc.node(n).State(); n != lead && s.IsLeader && s.Quorum {
					next = n
					return true
				}
			}
			return false
		})
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("it took %s to replace the leader", took)
		}
		if tc.node(lead).State().Quorum {
			t.Error("a node without a disk claims a quorum")
		}
		if err := tc.node(lead).Check(l.ClusterID(), l.Token(), lead); !errors.Is(err, model.ErrTokenAhead) {
			t.Errorf("check without raft: %v", err)
		}
		if l.Context().Err() == nil {
			t.Log("lease outlived the change")
		}
		again := tc.mustAcquireEventually(lead, "b", next) // although its own Raft is down
		time.Sleep(20 * time.Second)
		if err := again.Context().Err(); err != nil {
			t.Errorf("not renewed through the others: %v", err)
		}
		d.mu.Lock()
		close(d.hang)
		d.hang = nil
		d.mu.Unlock()
		tc.waitUntil("back", func() bool { return tc.node(lead).State().Quorum })
		if err := again.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Error(err)
		}
		if n := tc.node(lead).restarts.Load(); n != 1 {
			t.Errorf("%d restarts, want 1", n)
		}
	})
}

// The node does not panic. It stops participating, and rejoins when there is space.
func TestNodeRecoversFromAFullDisk(t *testing.T) {
	withFaultyDisks(t, func(t *testing.T, tc *testCluster, disks map[string]*faultyDisk) {
		lead := tc.leader()
		d := disks[lead]
		d.mu.Lock()
		d.fail = func() error { return syscall.ENOSPC }
		d.mu.Unlock()
		l := tc.mustAcquireEventually(lead, "a", tc.otherNode(lead))
		time.Sleep(time.Minute)
		if err := l.Context().Err(); err != nil {
			t.Errorf("lease: %v", err)
		}
		if now := tc.leader(); now == lead {
			t.Errorf("%s leads without a disk", lead)
		}
		d.mu.Lock()
		d.fail = nil
		d.mu.Unlock()
		tc.waitUntil("back", func() bool { return tc.node(lead).State().Quorum })
		if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Error(err)
		}
	})
}

// If deleting the ballast frees enough space, Raft is not restarted.
func TestBallastAbsorbsABrieflyFullDisk(t *testing.T) {
	for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		t.Run(full.Error(), func(t *testing.T) { checkBallastAvoidsRestart(t, full) })
	}
}

func checkBallastAvoidsRestart(t *testing.T, full error) {
	withFaultyDisks(t, func(t *testing.T, tc *testCluster, disks map[string]*faultyDisk) {
		lead := tc.leader()
		path := filepath.Join(tc.hosts[lead].dir, ballastFile)
		dropped := false
		d := disks[lead]
		d.mu.Lock()
		d.fail = func() error {
			if dropped {
				return nil
			}
			if !DiskReserveUsed(filepath.Dir(path)) {
				return full
			}
			dropped = true
			return nil
		}
		d.mu.Unlock()
		l := tc.mustAcquire(lead, "a", tc.otherNode(lead))
		if !dropped || tc.node(lead).restarts.Load() != 0 || tc.leader() != lead {
			t.Errorf("dropped %v, restarts %d", dropped, tc.node(lead).restarts.Load())
		}
		tc.waitUntil("ballast laid again", func() bool { _, err := os.Stat(path); return err == nil })
		if err := l.Release(t.Context(), model.Record{Outcome: model.Healed}); err != nil {
			t.Error(err)
		}
	})
}

// TestBallastSpaceGoesToTheWrite runs the periodic restore between the removal of the ballast and the write.
func TestBallastSpaceGoesToTheWrite(t *testing.T) {
	dir := t.TempDir()
	if err := createBallast(dir); err != nil {
		t.Fatal(err)
	}
	store := &guardedStore{dir: dir, onFailure: func(err error) { t.Fatalf("raft was suspended: %v", err) }}

	err := store.write(func() error {
		if err := store.restoreBallast(); err != nil {
			return err
		}
		if !DiskReserveUsed(dir) {
			return syscall.EDQUOT
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	if err := store.restoreBallast(); err != nil || DiskReserveUsed(dir) {
		t.Errorf("the ballast was not restored after the write: %v", err)
	}
}

// TestWriteIsRetriedIfBallastIsGone covers a write that fails just before another one removes the ballast.
func TestWriteIsRetriedIfBallastIsGone(t *testing.T) {
	store := &guardedStore{dir: t.TempDir(), onFailure: func(err error) { t.Fatalf("raft was suspended: %v", err) }}

	attempts := 0
	err := store.write(func() error {
		attempts++
		if attempts == 1 {
			return syscall.ENOSPC
		}
		return nil
	})
	if err != nil || attempts != 2 {
		t.Errorf("%d attempts, error %v", attempts, err)
	}
}

func TestStopWaitsForAHungDisk(t *testing.T) {
	withFaultyDisks(t, func(t *testing.T, tc *testCluster, disks map[string]*faultyDisk) {
		lead := tc.leader()
		d := disks[lead]
		hang := make(chan struct{})
		d.mu.Lock()
		d.hang = hang
		d.mu.Unlock()
		_, _ = tc.acquire(lead, "a", tc.otherNode(lead))
		go func() { time.Sleep(30 * time.Second); close(hang) }()
		tc.stop(lead) // waits for the disk, and does not panic
	})
}

func TestStoreCannotBeOpenedTwice(t *testing.T) {
	dir := t.TempDir()
	first, err := openBackend(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	began := time.Now()
	if _, err := openBackend(dir); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf("second open: %v", err)
	}
	if d := time.Since(began); d > 3*time.Second {
		t.Errorf("it took %s", d)
	}
}

func TestCorruptStoreIsReported(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, storeFile), strings.Repeat("no database ", 4096))
	if _, err := openBackend(dir); err == nil || !strings.Contains(err.Error(), "raft state damaged") {
		t.Errorf("open: %v", err)
	}
}

// Raft panics on such a log. The operator must get an error that says what to do.
func TestHoleInTheLogIsReported(t *testing.T) {
	withUnstartedCluster(t, []string{"db1"}, func(t *testing.T, tc *testCluster) {
		n := tc.start("db1")
		tc.leader()
		for range 20 {
			if err := n.Resume(t.Context(), "x"); err != nil {
				t.Fatal(err)
			}
		}
		tc.stop("db1")
		b, err := openUnsynced(tc.hosts["db1"].dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := b.DeleteRange(5, 8); err != nil {
			t.Fatal(err)
		}
		_ = b.Close()
		if n, err = New(tc.options("db1")); err != nil {
			t.Fatal(err)
		}
		if err := n.Start(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "raft state damaged") {
			t.Errorf("start: %v", err)
		}
	})
}

func TestOptionsAreChecked(t *testing.T) {
	_, err := New(Options{Name: "a#b", PeerAddress: "x", TTL: time.Second, Logger: slog.Default()})
	for _, want := range []string{"name", "cluster", "state directory", "join", "stream", "peer address", "ttl", "critical_max", "members", "call"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v does not speak of %q", err, want)
		}
	}
}
