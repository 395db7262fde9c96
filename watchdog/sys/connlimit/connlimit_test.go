package connlimit

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// endlessConn is a connection from one host that always has more data.
type endlessConn struct {
	net.Conn
	host   byte
	closed bool
}

func (e *endlessConn) RemoteAddr() net.Addr       { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, e.host)} }
func (e *endlessConn) Read(b []byte) (int, error) { return len(b), nil }
func (e *endlessConn) Close() error               { e.closed = true; return nil }

// TestHeaviestClientIsEvicted checks that the order of arrival does not matter.
func TestHeaviestClientIsEvicted(t *testing.T) {
	const member, stranger = 1, 2
	type step func(conns []*Conn, add func(host byte))
	comes := func(hosts ...byte) step {
		return func(_ []*Conn, add func(byte)) {
			for _, host := range hosts {
				add(host)
			}
		}
	}
	says := func(i, n int) step {
		return func(conns []*Conn, _ func(byte)) { _, _ = conns[i].Read(make([]byte, n)) }
	}
	known := func(conns []*Conn, _ func(byte)) { conns[0].Release() }
	leaves := func(conns []*Conn, _ func(byte)) { _ = conns[0].Close() }
	for name, c := range map[string]struct {
		steps  []step
		closed []int
	}{
		"within bounds":               {[]step{comes(member, stranger, stranger), says(0, 50), says(1, 50)}, nil},
		"a member before the crowd":   {[]step{comes(member, stranger, stranger, stranger, stranger)}, []int{1, 2}},
		"a member after it":           {[]step{comes(stranger, stranger, stranger, member)}, []int{0}},
		"of one machine, the silent":  {[]step{comes(member, member, member), says(0, 1), comes(member)}, []int{1}},
		"too much at once":            {[]step{comes(member, stranger), says(0, 10), says(1, 91)}, []int{1}},
		"much in small parts":         {[]step{comes(member, stranger, stranger), says(1, 30), says(2, 31), says(0, 40)}, []int{2}},
		"who is known does not count": {[]step{comes(member), says(0, 90), known, says(0, 900), comes(2, 2, 2), says(1, 100)}, nil},
		"nor who has left":            {[]step{comes(member), says(0, 90), leaves, comes(2, 2, 2), says(1, 100)}, []int{0}},
	} {
		l := New(Options{Conns: 3, Bytes: 100, Logger: slog.New(slog.DiscardHandler)})
		var conns []*Conn
		for _, do := range c.steps {
			do(conns, func(host byte) { conns = append(conns, l.Add(&endlessConn{host: host})) })
		}
		var closed []int
		for i, conn := range conns {
			if conn.Conn.(*endlessConn).closed {
				closed = append(closed, i)
			}
		}
		if !slices.Equal(closed, c.closed) {
			t.Errorf("%s: closed are %v, want %v", name, closed, c.closed)
		}
	}
}

// TestReadsTakeTurns checks that continuous senders share the rate evenly, that a new client waits for one round, and
// that an authenticated one never waits.
func TestReadsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{Conns: 100, Bytes: math.MaxInt, Logger: slog.New(slog.DiscardHandler)})
		const crowd = 40
		var all sync.WaitGroup
		began := time.Now()
		for range crowd {
			c := l.Add(&endlessConn{})
			all.Go(func() {
				turns, buf := 0, make([]byte, 2*turnBytes)
				for ; time.Since(began) < 4*time.Second; turns++ {
					if n, _ := c.Read(buf); n != turnBytes {
						t.Errorf("%d bytes in a turn", n)
					}
				}
				if share := 4 * turnsPerSecond / crowd; turns < share*9/10 || turns > share*11/10+turnsPerSecond/10 {
					t.Errorf("%d turns, a share is %d", turns, share)
				}
			})
		}
		time.Sleep(time.Second)
		member := l.Add(&endlessConn{host: 1})
		for _, rounds := range []time.Duration{2, 0} {
			asked := time.Now()
			if _, err := member.Read(make([]byte, 1)); err != nil || time.Since(asked) > rounds*crowd*time.Second/turnsPerSecond {
				t.Errorf("a member has waited for %s: %v", time.Since(asked), err)
			}
			member.Release()
		}
		all.Wait()
	})
}

// TestGuard checks that one connection can carry any number of requests, and that closing it cancels a request even
// while the server is not reading.
func TestGuard(t *testing.T) {
	began, ended := make(chan struct{}), make(chan struct{})
	h := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			close(began)
			<-r.Context().Done()
			close(ended)
			panic(http.ErrAbortHandler) // otherwise the server lingers over the unread body
		}
	})}
	at, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	guarded := New(Options{Conns: 1, Bytes: 100, Logger: slog.New(slog.DiscardHandler)}).Guard(h, at)
	go func() { _ = h.Serve(guarded) }()
	defer h.Close()
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", at.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	conn := dial()
	for i := range 20 {
		_, sent := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: db1\r\n\r\n")
		if _, err := conn.Read(make([]byte, 1024)); sent != nil || err != nil {
			t.Fatalf("request %d: %v", i, errors.Join(sent, err))
		}
	}
	_, _ = io.WriteString(conn, "POST / HTTP/1.1\r\nHost: db1\r\nContent-Length: 9\r\n\r\n")
	<-began
	dial()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Error("the request outlasts its connection")
	}
}

// TestLoggerIsRateLimited checks that clients cannot fill the disk, and that level debug still has every line.
func TestLoggerIsRateLimited(t *testing.T) {
	for level, all := range map[slog.Level]bool{slog.LevelInfo: false, slog.LevelDebug: true} {
		var out bytes.Buffer
		log := Logger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: level})))
		for range 1000 {
			log.Warn("refused")
		}
		lines, warned := strings.Count(out.String(), "\n"), strings.Count(out.String(), "WARN")
		if warned == 0 || warned > 50 || (lines == 1000) != all {
			t.Errorf("at %s: %d lines, %d warnings", level, lines, warned)
		}
	}
}
