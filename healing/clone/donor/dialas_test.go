package donor

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/unixhttp"
)

func peerUID(c *net.UnixConn) string {
	peer, err := unixhttp.Peer(c)
	if err != nil {
		return err.Error()
	}
	return strconv.Itoa(int(peer.Uid)) + ":" + strconv.Itoa(int(peer.Gid))
}

func TestDialAsConnectsAsNamedUserNeverRoot(t *testing.T) {
	t.Parallel()
	socket := serveUnix(t, func(c *net.UnixConn) { _, _ = io.WriteString(c, peerUID(c)) })
	want := map[string]string{"daemon": "1:1", "nobody": "65534:65534"}
	if os.Geteuid() != 0 {
		self := strconv.Itoa(os.Geteuid()) + ":" + strconv.Itoa(os.Getegid())
		want = map[string]string{"": self, "daemon": self}
	}
	for name, id := range want {
		conn, err := DialAs(t.Context(), name, socket)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		got, err := io.ReadAll(conn)
		if err != nil || string(got) != id {
			t.Errorf("dialled as %q the server saw %q, %v", name, got, err)
		}
		_ = conn.Close()
	}
	if os.Geteuid() == 0 {
		for _, name := range []string{"", "root", "no-such-user"} {
			if conn, err := DialAs(t.Context(), name, socket); err == nil {
				_ = conn.Close()
				t.Errorf("dialled as %q", name)
			}
		}
	}
	_, err := DialAs(t.Context(), "daemon", socket+".missing")
	if err == nil || !strings.Contains(err.Error(), "no such file") {
		t.Errorf("a missing socket: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := DialAs(ctx, "daemon", socket); err == nil {
		t.Error("dialled under a dead context")
	}
}

// osThreads counts this process's threads by their real, effective, saved and file
// system uid.
func osThreads(t *testing.T) map[string]int {
	t.Helper()
	paths, err := filepath.Glob("/proc/self/task/*/status")
	if err != nil {
		t.Fatal(err)
	}
	count := map[string]int{}
	for _, path := range paths {
		if status, err := os.ReadFile(path); err == nil { // it may have ended
			_, ids, _ := strings.Cut(string(status), "\nUid:\t")
			ids, _, _ = strings.Cut(ids, "\n")
			count[ids]++
		}
	}
	return count
}

// TestDialAsWaitsOnFullBacklog checks that one unprivileged thread waits until the deadline and then exits, while all
// other threads stay root.
func TestDialAsWaitsOnFullBacklog(t *testing.T) {
	socket := filepath.Join(worldReadableDir(t), "s.sock")
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Close(fd) }()
	if err := errors.Join(unix.Bind(fd, &unix.SockaddrUnix{Name: socket}), os.Chmod(socket, 0o777), unix.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	first, err := DialAs(t.Context(), "daemon", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = first.Close() }()

	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		conn, err := DialAs(ctx, "daemon", socket)
		if err == nil {
			_ = conn.Close()
		}
		ended <- err
	}()
	const asRoot, asDaemon = "0\t0\t0\t0", "0\t1\t0\t1"
	if os.Geteuid() == 0 {
		waitFor(t, "one thread to give up its ids", func() bool {
			now := osThreads(t)
			return len(now) == 2 && now[asRoot] > 1 && now[asDaemon] == 1
		})
	}
	if err := awaitResult(t, ended); !errors.Is(err, unix.EAGAIN) || ctx.Err() == nil {
		t.Errorf("a full backlog: %v", err)
	}
	if os.Geteuid() == 0 {
		waitFor(t, "that thread to end", func() bool { now := osThreads(t); return len(now) == 1 && now[asRoot] > 1 })
	}
}

func waitFor(t *testing.T, what string, is func() bool) {
	t.Helper()
	for end := time.Now().Add(10 * time.Second); !is(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited for %s: %v", what, osThreads(t))
		}
	}
}

func TestDialAsFailsIfIDsDoNotChange(t *testing.T) {
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(worldReadableDir(t), "s.sock")})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	const unchanged = ^uint32(0) // what setresuid(2) takes for "as it is"
	for name, c := range map[string]struct {
		uid, gid uint32
		rights   bool
	}{"no right to": {1, 1, false}, "uid unchanged": {unchanged, 1, true}, "gid unchanged": {1, unchanged, true}} {
		err := proc.OnDisposableThread(func() error {
			if !c.rights {
				none := [2]unix.CapUserData{}
				if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
					t.Error(err)
				}
			}
			_, err := connectAs(t.Context(), c.uid, c.gid, l.Addr().String())
			return err
		})
		if err == nil || !strings.Contains(err.Error(), "drop root privileges") {
			t.Errorf("%s: %v", name, err)
		}
	}
	_ = l.SetDeadline(time.Now().Add(50 * time.Millisecond))
	if _, err := l.Accept(); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("somebody dialled: %v", err)
	}
}
