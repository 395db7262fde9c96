package peer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// The server writes first, and each end can close its own direction.
func TestTunnelIsBidirectionalAndSupportsHalfClose(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	h := refusingHandlers()
	h.Tunnel = func(_ context.Context, req TunnelRequest) (Serve, error) {
		return func(_ context.Context, conn net.Conn) error {
			fmt.Fprintf(conn, "hello %s %s %d\n", req.Caller, req.ClusterID, req.Token)
			got, err := io.ReadAll(conn)
			fmt.Fprintf(conn, "%d bytes, %v\n", len(got), err)
			_ = conn.(interface{ CloseWrite() error }).CloseWrite()
			_, err = io.Copy(io.Discard, conn)
			return err
		}, nil
	}
	setHandlers(t, b, h)
	conn, err := a.Client().Tunnel(testContext(t), "db2", "c1", 42)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	lines := bufio.NewReader(conn)
	if line, err := lines.ReadString('\n'); line != "hello db1 c1 42\n" {
		t.Errorf("greeting %q, %v", line, err)
	}
	if _, err := conn.Write(make([]byte, 1<<20)); err != nil {
		t.Fatal(err)
	}
	if err := conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(lines); err != nil || string(rest) != "1048576 bytes, <nil>\n" {
		t.Errorf("rest %q, %v", rest, err)
	}
	if err := conn.Close(); err != nil {
		t.Error(err)
	}
	if err := conn.Close(); err == nil {
		t.Error("a second close says nothing")
	}
}

// Closing the port at either end closes both ends of a tunnel, even during a blocked read.
func TestClosingPortClosesTunnels(t *testing.T) {
	for _, end := range []string{"donor", "recipient"} {
		t.Run(end, func(t *testing.T) {
			c := newCluster(t, "orders")
			a, b := c.openPort("db1"), c.openPort("db2")
			over := make(chan error, 1)
			h := refusingHandlers()
			h.Tunnel = func(context.Context, TunnelRequest) (Serve, error) {
				return func(_ context.Context, conn net.Conn) error {
					_, err := io.Copy(io.Discard, conn)
					over <- err
					return err
				}, nil
			}
			setHandlers(t, b, h)
			conn, err := a.Client().Tunnel(testContext(t), "db2", "c1", 1)
			if err != nil {
				t.Fatal(err)
			}
			closing := map[string]*Port{"donor": b, "recipient": a}[end]
			if err := closing.Close(); err != nil {
				t.Error(err)
			}
			_ = conn.SetReadDeadline(time.Now().Add(5 * time.Second))
			if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the recipient's end: %v", err)
			}
			select {
			case <-over: //nolint:errcheck // it only matters that the stream has ended
			case <-time.After(5 * time.Second):
				t.Error("the donor's end goes on")
			}
			if _, err := closing.Client().Tunnel(testContext(t), "db1", "c1", 1); err == nil {
				t.Error("a closed port opens tunnels")
			}
		})
	}
}

// The handler gets the tool's name, the number of threads and the lease's token. It refuses a backup with the same
// errors as a tunnel.
func TestBackupStreamCarriesRequestAndChecksToken(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	h := refusingHandlers()
	h.Backup = func(_ context.Context, req BackupRequest) (Serve, error) {
		switch req.Token {
		case 41:
			return nil, fmt.Errorf("look: %w", model.ErrTokenStale)
		case 43:
			return nil, fmt.Errorf("look: %w", model.ErrTokenAhead)
		}
		return func(_ context.Context, conn net.Conn) error {
			fmt.Fprintf(conn, "%s %s %d %s %d", req.Caller, req.ClusterID, req.Token, req.Tool, req.Parallel)
			_ = conn.(interface{ CloseWrite() error }).CloseWrite()
			_, err := io.Copy(io.Discard, conn)
			return err
		}, nil
	}
	setHandlers(t, b, h)
	conn, err := a.Client().Backup(testContext(t), "db2", "c1", 42, "mariabackup", 2)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	if got, err := io.ReadAll(conn); err != nil || string(got) != "db1 c1 42 mariabackup 2" {
		t.Errorf("%q, %v", got, err)
	}
	for token, want := range map[uint64]error{41: model.ErrTokenStale, 43: model.ErrTokenAhead} {
		if _, err := a.Client().Backup(testContext(t), "db2", "c1", token, "mariabackup", 0); !errors.Is(err, want) {
			t.Errorf("token %d: %v", token, err)
		}
	}
}

// The port refuses values that could inject something into a command line.
func TestBackupRequestCarriesNamesAndNumbersOnly(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	h := refusingHandlers()
	h.Backup = func(context.Context, BackupRequest) (Serve, error) {
		t.Error("a bad request was handed on")
		return nil, errors.New("no")
	}
	setHandlers(t, b, h)
	for _, bad := range []struct {
		tool     string
		parallel int
	}{{"", 1}, {"--x", 1}, {"/bin/sh", 1}, {"a b", 1}, {"..", 1}, {"mariabackup", -1}, {"mariabackup", maxParallel + 1}} {
		_, err := a.Client().Backup(testContext(t), "db2", "c1", 1, bad.tool, bad.parallel)
		var remote *RemoteError
		if !errors.As(err, &remote) || remote.Status != http.StatusBadRequest {
			t.Errorf("%+v: %v", bad, err)
		}
	}
}

// Each end is notified only once, even if the stream is closed twice.
func TestBothEndsAreNotifiedOfStreamStartAndEnd(t *testing.T) {
	c := newCluster(t, "orders")
	var begun, ended atomic.Int32
	ports := map[string]*Port{}
	for _, node := range []string{"db1", "db2"} {
		c.issue(node)
		o := c.options(node)
		o.OnStreamStart = func() func() {
			begun.Add(1)
			return func() { ended.Add(1) }
		}
		p, err := Listen(o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Close() })
		p.SetMembership(c)
		c.setAddress(node, p.Address())
		ports[node] = p
	}
	h := refusingHandlers()
	h.Tunnel = func(context.Context, TunnelRequest) (Serve, error) {
		return func(_ context.Context, conn net.Conn) error { _, err := io.Copy(io.Discard, conn); return err }, nil
	}
	setHandlers(t, ports["db2"], h)
	conn, err := ports["db1"].Client().Tunnel(testContext(t), "db2", "c1", 42)
	if err != nil {
		t.Fatal(err)
	}
	wait := func(what string, n *atomic.Int32) {
		t.Helper()
		for deadline := time.Now().Add(10 * time.Second); n.Load() != 2; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("%d ends have %s", n.Load(), what)
			}
		}
	}
	wait("begun", &begun)
	if n := ended.Load(); n != 0 {
		t.Errorf("%d ends are told of an end while it flows", n)
	}
	_ = conn.Close()
	_ = conn.Close()
	wait("ended", &ended)
	if begun.Load() != 2 {
		t.Errorf("%d began, want 2", begun.Load())
	}
}
