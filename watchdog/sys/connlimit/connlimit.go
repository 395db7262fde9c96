// Package connlimit limits what unauthenticated clients can consume on a port: connections, bytes read, and read
// rate. It always accepts a new connection and evicts the heaviest consumer, so that idle connections cannot lock
// out a cluster member.
//
// It sets no deadlines, because each protocol has its own. It may import only watchdog/sys and config packages.
package connlimit

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"resilver/watchdog/sys/unixhttp"
)

// The connections of a port are read in turns. An idle sidecar has one core, and those who
// always have more to say would each keep it until the scheduler steps in: some dozens of
// them make raft's heartbeats late.
const (
	turnsPerSecond = 1000
	turnBytes      = 16 << 10
)

// Options of a Limit; all but Free are required.
type Options struct {
	Port   string // for the log
	Conns  int
	Bytes  int // of all connections together
	Free   int // bytes at the beginning of each that are not counted
	Logger *slog.Logger
}

// Limit is the bound of one port.
type Limit struct {
	o     Options
	queue chan struct{} // full while one waits for its turn
	turns *rate.Limiter
	told  rate.Sometimes

	mu    sync.Mutex
	held  []*Conn // the one that has been silent for longest is first
	bytes int
}

// New makes a Limit that holds nothing yet.
func New(o Options) *Limit {
	return &Limit{o: o, queue: make(chan struct{}, 1), turns: rate.NewLimiter(turnsPerSecond, turnsPerSecond/10), told: rate.Sometimes{Interval: time.Minute}}
}

// Conn is a connection that counts until it is closed or released.
type Conn struct {
	net.Conn
	limit   *Limit
	from    string
	counted context.Context // ends when it counts no more
	end     context.CancelFunc
	// Under the limit's lock.
	bytes, free int
}

// Add counts a connection, and closes another where there are too many.
func (l *Limit) Add(conn net.Conn) *Conn {
	c := &Conn{Conn: conn, limit: l, from: originOf(conn), free: l.o.Free}
	c.counted, c.end = context.WithCancel(context.Background())
	l.change(func() { l.held = append(l.held, c) })
	return c
}

// originOf is the machine at the other end, or on a unix socket the user.
func originOf(conn net.Conn) string {
	if local, is := conn.(*net.UnixConn); is {
		if peer, err := unixhttp.Peer(local); err == nil {
			return "uid " + strconv.Itoa(int(peer.Uid))
		}
	}
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	return host
}

// Read counts what it has read, and hands it on in its turn. Where it is too much, that may
// be the end of c.
func (c *Conn) Read(b []byte) (int, error) {
	if c.counted.Err() != nil {
		return c.Conn.Read(b)
	}
	n, err := c.Conn.Read(b[:min(len(b), turnBytes)])
	if n == 0 {
		return 0, err
	}
	l := c.limit
	l.change(func() {
		if i := slices.Index(l.held, c); i >= 0 {
			l.held = append(slices.Delete(l.held, i, i+1), c)
			more := max(0, n-c.free)
			l.bytes, c.bytes, c.free = l.bytes+more, c.bytes+more, max(0, c.free-n)
		}
	})
	if c.awaitTurn(); c.counted.Err() != nil {
		return 0, net.ErrClosed
	}
	return n, err
}

// awaitTurn queues, and not in the rate's own order: there those who were closed would
// keep their places.
func (c *Conn) awaitTurn() {
	select {
	case c.limit.queue <- struct{}{}:
		time.Sleep(c.limit.turns.Reserve().Delay())
		<-c.limit.queue
	case <-c.counted.Done():
	}
}

// Release ends the counting: it is known now who is at the other end. No Read may be under
// way.
func (c *Conn) Release() { c.limit.change(func() { c.limit.drop(c) }) }

// Close closes the connection, and frees its place.
func (c *Conn) Close() error {
	defer c.Release()
	return c.Conn.Close()
}

// drop takes c out of the count, where it is in it.
func (l *Limit) drop(c *Conn) {
	l.held = slices.DeleteFunc(l.held, func(other *Conn) bool { return other == c })
	l.bytes, c.bytes = l.bytes-c.bytes, 0
	c.end()
}

// change does something to the count, and closes connections until it is within bounds.
func (l *Limit) change(do func()) {
	var out []*Conn
	l.mu.Lock()
	do()
	for len(l.held) > l.o.Conns || l.bytes > l.o.Bytes {
		weight := func(*Conn) int { return 1 }
		if l.bytes > l.o.Bytes {
			weight = func(c *Conn) int { return c.bytes }
		}
		c := heaviest(l.held, weight)
		_ = c.Conn.Close() // first, or it would be read like one that was released
		l.drop(c)
		out = append(out, c)
	}
	l.mu.Unlock()
	for _, c := range out {
		l.told.Do(func() {
			l.o.Logger.Warn("closing connections from a client that exceeds the port's limits", "port", l.o.Port, "from", c.from,
				"cure", "stop the process that opens these connections, or block it with a firewall")
		})
	}
}

// heaviest is the heaviest connection of the heaviest origin; of equals, the first.
func heaviest(conns []*Conn, weight func(*Conn) int) *Conn {
	of := map[string]int{}
	for _, c := range conns {
		of[c.from] += weight(c)
	}
	return slices.MaxFunc(conns, func(a, b *Conn) int {
		if d := of[a.from] - of[b.from]; d != 0 {
			return d
		}
		return weight(a) - weight(b)
	})
}

// Guard returns the listener that h is to serve in the place of at. The bytes of a
// request count until it is answered, and a connection that is closed ends its requests.
// It builds on h's ConnState and ConnContext, which must be set before.
func (l *Limit) Guard(h *http.Server, at net.Listener) net.Listener {
	state, enrich := h.ConnState, h.ConnContext
	h.ConnState = func(conn net.Conn, is http.ConnState) {
		if c := beneath(conn); is == http.StateIdle {
			l.change(func() { l.bytes, c.bytes = l.bytes-c.bytes, 0 })
			c.awaitTurn() // one read may have brought many requests
		}
		if state != nil {
			state(conn, is)
		}
	}
	h.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		c := beneath(conn)
		if enrich != nil {
			ctx = enrich(ctx, c.Conn)
		}
		ctx, cancel := context.WithCancel(ctx)
		context.AfterFunc(c.counted, cancel)
		return ctx
	}
	return listener{at, l}
}

// beneath is the counted connection of a server that Guard was given.
func beneath(conn net.Conn) *Conn {
	if secure, is := conn.(*tls.Conn); is {
		conn = secure.NetConn()
	}
	return conn.(*Conn)
}

// socketBuffer is what the kernel keeps each way for a connection of HTTP. Left to itself
// it takes megabytes for one that asks and never reads.
const socketBuffer = 32 << 10

type listener struct {
	net.Listener
	limit *Limit
}

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if tcp, is := conn.(*net.TCPConn); is {
		_ = errors.Join(tcp.SetReadBuffer(socketBuffer), tcp.SetWriteBuffer(socketBuffer)) // fails where it is gone already
	}
	return l.limit.Add(conn), nil
}

// Logger is for what strangers can have a port say: it passes on a burst of lines, then
// one in ten seconds, and the others at the level debug.
func Logger(l *slog.Logger) *slog.Logger {
	return slog.New(sparing{l.Handler(), rate.NewLimiter(rate.Every(10*time.Second), 20)})
}

type sparing struct {
	slog.Handler
	lines *rate.Limiter
}

func (s sparing) Handle(ctx context.Context, r slog.Record) error {
	if r.Level > slog.LevelDebug && !s.lines.Allow() {
		if r.Level = slog.LevelDebug; !s.Enabled(ctx, r.Level) {
			return nil
		}
	}
	return s.Handler.Handle(ctx, r)
}
