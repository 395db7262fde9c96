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

func ignoreProgress(int64, int64) {}

// wantRefused checks that Stage fails quickly, with a one-line error that contains want.
func wantRefused(t *testing.T, job method.Job, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	began := time.Now()
	_, err := newClone(t, time.Minute).Stage(ctx, job, ignoreProgress)
	if err == nil {
		t.Fatal("want an error")
	}
	t.Logf("after %s: %v", time.Since(began).Round(time.Millisecond), err)
	if ctx.Err() != nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
		t.Errorf("want a line with %q, got %q", want, err)
	}
}

// valve passes limit bytes over all of its connections together, and then calls onFull. After that it passes nothing
// or, if drips is set, just enough to keep a connection alive.
type valve struct {
	passed, limit atomic.Int64
	drips         bool
	onFull        func()
}

// wrapDial returns a dial function whose connections go through the valve.
func (v *valve) wrapDial(dial func(context.Context) (net.Conn, error)) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx)
		if err != nil {
			return nil, err
		}
		return &valveConn{Conn: conn, valve: v, closed: make(chan struct{})}, nil
	}
}

type valveConn struct {
	net.Conn
	valve  *valve
	once   sync.Once
	closed chan struct{}
}

func (c *valveConn) Read(p []byte) (int, error) {
	size := 64 << 10
	for drop := time.Now().Add(time.Second); c.valve.passed.Load() >= c.valve.limit.Load(); {
		c.valve.onFull()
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

func (c *valveConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// CloseWrite is required of every tunnel.
func (c *valveConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return c.Close()
}

type dialFunc = func(context.Context) (net.Conn, error)

// testDDLIsNotBlocked runs DDL on the donor while a clone is under way.
func testDDLIsNotBlocked(t *testing.T, source *testServer, job func(dialFunc) method.Job, plain dialFunc) {
	ctx, cancel := context.WithCancel(t.Context())
	begun, ended := make(chan struct{}), make(chan struct{})
	v := &valve{drips: true, onFull: sync.OnceFunc(func() { close(begun) })}
	v.limit.Store(8 << 20)
	clone := newClone(t, time.Minute)
	var err error
	go func() {
		defer close(ended)
		_, err = clone.Stage(ctx, job(v.wrapDial(plain)), ignoreProgress)
	}()
	defer func() { cancel(); <-ended }()

	select {
	case <-begun:
		source.exec("SET SESSION lock_wait_timeout=2", "CREATE TABLE d.during_clone (id INT PRIMARY KEY)")
	case <-ended:
		t.Fatalf("the clone ended early: %v", err)
	}
}

// testStall blocks the tunnel after a clone has begun.
func testStall(t *testing.T, job func(dialFunc) method.Job, plain dialFunc) {
	v := &valve{onFull: func() {}}
	v.limit.Store(8 << 20)
	_, err := newClone(t, 2*time.Second).Stage(t.Context(), job(v.wrapDial(plain)), ignoreProgress)
	var stall *method.StallError
	if !errors.As(err, &stall) {
		t.Errorf("want a stall, got %v", err)
	}
	t.Logf("after %d bytes: %v", v.passed.Load(), err)
}

// testCancelledCloneFreesDonor has two nodes clone from one donor, which allows one clone at a time. The second waits
// until the first loses its lease. It then proceeds, although the donor still waits for the first to reconnect.
func testCancelledCloneFreesDonor(t *testing.T, job func(dialFunc) method.Job, plain dialFunc, second method.Job) {
	const held = 8 << 20
	lost := errors.New("lease lost")
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	begun, ended := make(chan struct{}), make(chan error, 1)
	begin := sync.OnceFunc(func() { close(begun) })
	v := &valve{drips: true}
	v.limit.Store(held)
	v.onFull = func() {
		begin()
		if v.passed.Load() >= 2*held {
			cancel(lost)
		}
	}
	go func() {
		_, err := newClone(t, 5*time.Minute).Stage(ctx, job(v.wrapDial(plain)), ignoreProgress)
		ended <- err
	}()
	select {
	case <-begun:
	case err := <-ended:
		t.Fatalf("first clone: %v", err)
	}
	waits := &logTrigger{Handler: logger(t).Handler(), message: "waiting for the donor to finish another clone", action: func() { v.limit.Store(2 * held) }}
	clone, err := method.NewClone(method.CloneOptions{Account: "resilver_clone", StallTimeout: 5 * time.Minute, BootTimeout: time.Minute, Logger: slog.New(waits)})
	if err != nil {
		t.Fatal(err)
	}
	copied, err := clone.Stage(t.Context(), second, ignoreProgress)
	if err != nil {
		t.Fatal(err)
	}
	if copied.Bytes < 30<<20 || !exists(filepath.Join(second.CloneDir, "ibdata1")) {
		t.Errorf("copy: %+v", copied)
	}
	if err := <-ended; !errors.Is(err, lost) {
		t.Errorf("want %v, got %v", lost, err)
	}
}

// logTrigger is a log handler that calls action when message is logged.
type logTrigger struct {
	slog.Handler
	message string
	action  func()
}

func (n *logTrigger) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == n.message {
		n.action()
	}
	return n.Handler.Handle(ctx, r)
}
