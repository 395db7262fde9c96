package method_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/healing/clone/method"
)

func ignore(int64, int64) {}

// refused wants Stage to fail soon, with an error of one line that says why.
func refused(t *testing.T, job method.Job, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	began := time.Now()
	_, err := newClone(t, time.Minute).Stage(ctx, job, ignore)
	if err == nil {
		t.Fatal("want an error")
	}
	t.Logf("after %s: %v", time.Since(began).Round(time.Millisecond), err)
	if ctx.Err() != nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
		t.Errorf("want a line with %q, got %q", want, err)
	}
}

// valve lets so many bytes through, over all connections together, and then
// says that it is full. From then on there is nothing, or, where it drips, as
// little as keeps a line alive.
type valve struct {
	passed, limit atomic.Int64
	drips         bool
	full          func()
}

// through has connections go through the valve.
func (v *valve) through(dial func(context.Context) (net.Conn, error)) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx)
		if err != nil {
			return nil, err
		}
		return &valved{Conn: conn, valve: v, closed: make(chan struct{})}, nil
	}
}

type valved struct {
	net.Conn
	valve  *valve
	once   sync.Once
	closed chan struct{}
}

func (c *valved) Read(p []byte) (int, error) {
	size := 64 << 10
	for drop := time.Now().Add(time.Second); c.valve.passed.Load() >= c.valve.limit.Load(); {
		c.valve.full()
		if c.valve.drips && time.Now().After(drop) {
			size = 1 << 10
			break
		}
		select {
		case <-c.closed:
			return 0, net.ErrClosed
		case <-time.After(10 * time.Millisecond):
		}
	}
	n, err := c.Conn.Read(p[:min(len(p), size)])
	c.valve.passed.Add(int64(n))
	return n, err
}

func (c *valved) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// CloseWrite is what a tunnel must be able to do.
func (c *valved) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return c.Close()
}

type tunnels = func(context.Context) (net.Conn, error)

// testStall lets a copy begin and then lets nothing through any more.
func testStall(t *testing.T, job func(tunnels) method.Job, plain tunnels) {
	v := &valve{full: func() {}}
	v.limit.Store(8 << 20)
	_, err := newClone(t, 2*time.Second).Stage(t.Context(), job(v.through(plain)), ignore)
	var stall *method.StallError
	if !errors.As(err, &stall) {
		t.Errorf("want a stall, got %v", err)
	}
	t.Logf("after %d bytes: %v", v.passed.Load(), err)
}

// testGivenUp has two nodes copy from one donor at once: it allows one, so the
// second waits, and the first goes on. Then the lease of the first ends in
// mid-copy, and the second goes ahead, although the donor still waits for the
// first to come back.
func testGivenUp(t *testing.T, job func(tunnels) method.Job, plain tunnels, second method.Job) {
	const held = 8 << 20
	lost := errors.New("lease lost")
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	begun, ended := make(chan struct{}), make(chan error, 1)
	begin := sync.OnceFunc(func() { close(begun) })
	v := &valve{drips: true}
	v.limit.Store(held)
	v.full = func() {
		begin()
		if v.passed.Load() >= 2*held {
			cancel(lost)
		}
	}
	go func() {
		_, err := newClone(t, 5*time.Minute).Stage(ctx, job(v.through(plain)), ignore)
		ended <- err
	}()
	select {
	case <-begun:
	case err := <-ended:
		t.Fatalf("first clone: %v", err)
	}
	waits := &notice{Handler: logger(t).Handler(), of: "waiting for the donor to finish another clone", do: func() { v.limit.Store(2 * held) }}
	clone, err := method.NewClone(method.CloneOptions{Account: "resilver_clone", StallTimeout: 5 * time.Minute, BootTimeout: time.Minute, Logger: slog.New(waits)})
	if err != nil {
		t.Fatal(err)
	}
	copied, err := clone.Stage(t.Context(), second, ignore)
	if err != nil {
		t.Fatal(err)
	}
	if copied.Bytes < 30<<20 || !exists(filepath.Join(second.Staging, "ibdata1")) {
		t.Errorf("copy: %+v", copied)
	}
	if err := <-ended; !errors.Is(err, lost) {
		t.Errorf("want %v, got %v", lost, err)
	}
}

// notice does something when a message is logged.
type notice struct {
	slog.Handler
	of string
	do func()
}

func (n *notice) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == n.of {
		n.do()
	}
	return n.Handler.Handle(ctx, r)
}
