package donor

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/goleak"

	"resilver/healing/clone/tool"
	"resilver/healing/node/replication"
	"resilver/healing/node/replication/replicationtest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestMain can also act as a donor's sidecar; see donateCommand.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == donateCommand {
		os.Exit(donateUntilKilled(os.Args[2], filepath.SplitList(os.Args[3])))
	}
	goleak.VerifyTestMain(m)
}

// fakeServer stands in for mysqld.
type fakeServer struct {
	replicationtest.Unused
	info     ServerInfo
	dial     func(context.Context) (net.Conn, error)
	err      error // returned by Info and StartApplier
	restored int
}

func (s *fakeServer) Dial(ctx context.Context) (net.Conn, error) { return s.dial(ctx) }
func (s *fakeServer) Info(context.Context) (ServerInfo, error)   { return s.info, s.err }
func (s *fakeServer) StartApplier(context.Context) error         { s.restored++; return s.err }

func (s *fakeServer) BackupState(context.Context) (mysql.BackupState, error) {
	return mysql.BackupState{}, errors.ErrUnsupported
}

func (s *fakeServer) DecodeFileNames(_ context.Context, names []string) ([]string, error) {
	return names, nil
}

// Observe shows the SQL thread as a killed tool leaves it.
func (s *fakeServer) Observe(context.Context) state.Observation {
	return replicationtest.Replica(replication.Set{Receiver: true})
}

// newDonor returns a donor for the server. change, if not nil, adjusts its options.
func newDonor(t *testing.T, s *fakeServer, change func(*Options)) *Donor {
	t.Helper()
	o := Options{CheckToken: func(string, uint64, string) error { return nil }, Server: s, Tools: &tool.Finder{}, StateDir: t.TempDir(), MaxPause: time.Minute,
		Logger: slog.New(slog.DiscardHandler)}
	if change != nil {
		change(&o)
	}
	o.Replication = replicationtest.Reconciler(s, o.StateDir)
	d, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// findBinary finds a binary of a database engine, among the fetched servers or on PATH. The test fails without it.
func findBinary(t *testing.T, engine, name string) string {
	t.Helper()
	if path := filepath.Join(testtier.ServerDir(t, engine), "bin", name); exists(path) {
		return path
	}
	path, err := exec.LookPath(name)
	if err != nil {
		t.Fatalf("no %s on PATH and none fetched: run make lab", name)
	}
	return path
}

// tcpPair returns both ends of a loopback connection.
func tcpPair(t *testing.T) (near, far net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	near, err = net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = near.Close(); _ = far.Close() })
	return near, far
}

func awaitResult(t *testing.T, result chan error) error {
	t.Helper()
	select {
	case err := <-result:
		return err
	case <-time.After(10 * time.Second):
		t.Fatal("the stream did not end")
		return nil
	}
}

// worldReadableDir returns a temporary directory that all users may enter.
func worldReadableDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "donor-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// serveUnix answers each connection to a unix socket with f.
func serveUnix(t *testing.T, f func(*net.UnixConn)) string {
	t.Helper()
	path := filepath.Join(worldReadableDir(t), "s.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, 0o777); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	t.Cleanup(func() { _ = l.Close(); <-done })
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			f(c.(*net.UnixConn))
			_ = c.Close()
		}
	}()
	return path
}
