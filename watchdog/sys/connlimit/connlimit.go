// Package connlimit limits what unauthenticated clients can consume on a port: connections, bytes read, and read
// rate. It always accepts a new connection and evicts the heaviest consumer, so that idle connections cannot lock
// out a cluster member.
//
// It sets no deadlines, because each protocol has its own. It may import only watchdog/sys and config packages.
package connlimit

import (
	"cmp"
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

// The connections of a port are read in turns. An idle sidecar uses one core, and each client that sends continuously
// would keep it until it is preempted. A few dozen of them would delay Raft's heartbeats.
const (
	turnsPerSecond = 1000
	turnBytes      = 16 << 10
)

// Options configures a [Limit]. All fields except Free are required.
type Options struct {
	Port   string // for the log
	Conns  int    // the most connections
	Bytes  int    // the most bytes read from all connections together
	Free   int    // the bytes at the start of each connection that do not count
	Logger *slog.Logger
}

// Limit bounds the unauthenticated connections of one port.
type Limit struct {
	opts     Options
	queue    chan struct{} // held by the connection whose turn is next
	turns    *rate.Limiter
	warnings rate.Sometimes

	mu    sync.Mutex
	conns []*Conn // the longest idle first
	bytes int
}

// New returns a Limit, which caps the connections, the bytes and the read rate of one port.
func New(opts Options) *Limit {
	return &Limit{
		opts:     opts,
		queue:    make(chan struct{}, 1),
		turns:    rate.NewLimiter(turnsPerSecond, turnsPerSecond/10),
		warnings: rate.Sometimes{Interval: time.Minute},
	}
}

// Conn is a connection that counts against a [Limit] until it is closed or released.
type Conn struct {
	net.Conn
	limit        *Limit
	from         string
	counted      context.Context // cancelled when the connection no longer counts
	stopCounting context.CancelFunc

	// These are guarded by limit.mu.
	bytes int
	free  int // bytes that can still be read without counting
}

// Add wraps conn so that it counts against the limit. If there are then too many connections, Add finds the client with
// the most connections, and closes the one that has been idle longest.
func (l *Limit) Add(conn net.Conn) *Conn {
	c := &Conn{Conn: conn, limit: l, from: originOf(conn), free: l.opts.Free}
	c.counted, c.stopCounting = context.WithCancel(context.Background())
	l.updateAndEvict(func() { l.conns = append(l.conns, c) })
	return c
}

// originOf returns the remote host, or the peer's uid on a Unix socket.
func originOf(conn net.Conn) string {
	if local, ok := conn.(*net.UnixConn); ok {
		if peer, err := unixhttp.Peer(local); err == nil {
			return "uid " + strconv.Itoa(int(peer.Uid))
		}
	}
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	return host
}

// Read reads from the connection, and counts the bytes against the port's byte limit. Before it returns them, it waits
// as long as the port's read rate limit requires. If the byte limit is exceeded, connections of the client with the
// most counted bytes are closed. If this connection is among them, Read returns net.ErrClosed. After [Conn.Release], no
// limit applies.
func (c *Conn) Read(b []byte) (int, error) {
	if c.counted.Err() != nil {
		return c.Conn.Read(b)
	}
	n, err := c.Conn.Read(b[:min(len(b), turnBytes)])
	if n == 0 {
		return 0, err
	}

	l := c.limit
	l.updateAndEvict(func() {
		i := slices.Index(l.conns, c)
		if i < 0 {
			return
		}
		l.conns = append(slices.Delete(l.conns, i, i+1), c)

		counted := max(0, n-c.free)
		l.bytes += counted
		c.bytes += counted
		c.free = max(0, c.free-n)
	})

	c.awaitTurn()
	if c.counted.Err() != nil {
		return 0, net.ErrClosed
	}
	return n, err
}

// awaitTurn waits until the port's read rate limit allows this connection to continue. It returns early if the
// connection is closed, or exempted by [Conn.Release]. Waiting connections queue on a channel, and only the first
// reserves a token from the rate limiter. If all of them reserved at once, closed connections would keep their
// reservations and delay the others.
func (c *Conn) awaitTurn() {
	select {
	case c.limit.queue <- struct{}{}:
		time.Sleep(c.limit.turns.Reserve().Delay())
		<-c.limit.queue
	case <-c.counted.Done():
	}
}

// Release exempts the connection from the port's limits. Call it once the client has authenticated, and never during a
// Read.
func (c *Conn) Release() { c.limit.updateAndEvict(func() { c.limit.removeLocked(c) }) }

// Close closes the connection, and stops counting it against the port's limits.
func (c *Conn) Close() error {
	defer c.Release()
	return c.Conn.Close()
}

// removeLocked stops counting c and its bytes against the limit. The caller must hold l.mu. It may be called more than
// once for the same connection.
func (l *Limit) removeLocked(c *Conn) {
	l.conns = slices.DeleteFunc(l.conns, func(other *Conn) bool { return other == c })
	l.bytes -= c.bytes
	c.bytes = 0
	c.stopCounting()
}

// updateAndEvict calls update with l.mu held. While the port then has too many connections or bytes, it closes a
// connection of the client that has the most of them.
func (l *Limit) updateAndEvict(update func()) {
	var evicted []*Conn
	l.mu.Lock()
	update()
	for len(l.conns) > l.opts.Conns || l.bytes > l.opts.Bytes {
		weight := func(*Conn) int { return 1 }
		if l.bytes > l.opts.Bytes {
			weight = func(c *Conn) int { return c.bytes }
		}

		c := pickConnToEvict(l.conns, weight)
		_ = c.Conn.Close() // before removeLocked, after which Read would apply no limit
		l.removeLocked(c)
		evicted = append(evicted, c)
	}
	l.mu.Unlock()

	for _, c := range evicted {
		l.warnings.Do(func() {
			l.opts.Logger.Warn("closing connections from a client that exceeds the port's limits", "port", l.opts.Port, "from", c.from,
				"cure", "stop the process that opens these connections, or block it with a firewall")
		})
	}
}

// pickConnToEvict returns the connection to close when a limit is exceeded. It finds the client (a remote host or local
// uid) whose connections have the highest total weight. Of that client's connections, it returns the one with the
// highest weight. Among equals it picks the first in conns.
func pickConnToEvict(conns []*Conn, weight func(*Conn) int) *Conn {
	byOrigin := map[string]int{}
	for _, c := range conns {
		byOrigin[c.from] += weight(c)
	}
	return slices.MaxFunc(conns, func(a, b *Conn) int {
		return cmp.Or(byOrigin[a.from]-byOrigin[b.from], weight(a)-weight(b))
	})
}

// Guard applies the limit to an HTTP server, and returns the listener that the server must use instead of inner. The
// bytes of a request count against the limit until the request is answered. Closing a connection cancels its requests.
// If the server has its own ConnState or ConnContext, set them before the call, because Guard wraps them.
func (l *Limit) Guard(server *http.Server, inner net.Listener) net.Listener {
	connState := server.ConnState
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		if c := countedConn(conn); state == http.StateIdle {
			l.updateAndEvict(func() {
				l.bytes -= c.bytes
				c.bytes = 0
			})
			c.awaitTurn() // rate-limit each request too, because a single read can contain many requests
		}
		if connState != nil {
			connState(conn, state)
		}
	}

	connContext := server.ConnContext
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		c := countedConn(conn)
		if connContext != nil {
			ctx = connContext(ctx, c.Conn)
		}
		ctx, cancel := context.WithCancel(ctx)
		context.AfterFunc(c.counted, cancel)
		return ctx
	}
	return listener{inner, l}
}

// countedConn returns the [Conn] beneath conn, unwrapping TLS if necessary. conn must have been accepted by a listener
// from [Limit.Guard].
func countedConn(conn net.Conn) *Conn {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return conn.(*Conn)
}

// socketBuffer is the size of the kernel's buffers for an HTTP connection. By default they grow to megabytes for a
// client that sends requests and never reads.
const socketBuffer = 32 << 10

type listener struct {
	net.Listener
	limit *Limit
}

// Accept accepts the next connection, limits its kernel buffers if it is TCP, and counts it against the limit.
func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = errors.Join(tcp.SetReadBuffer(socketBuffer), tcp.SetWriteBuffer(socketBuffer)) // fails only if the client has disconnected
	}
	return l.limit.Add(conn), nil
}

// Logger returns a rate-limited version of l, for messages that unauthenticated clients can cause. It logs a burst of
// 20 lines at their own level, and then one every ten seconds. The other lines are demoted to level debug.
func Logger(l *slog.Logger) *slog.Logger {
	return slog.New(rateLimitedHandler{l.Handler(), rate.NewLimiter(rate.Every(10*time.Second), 20)})
}

type rateLimitedHandler struct {
	slog.Handler
	lines *rate.Limiter
}

// Handle passes the record on to the wrapped handler, demoted to level debug if the rate limit is exceeded.
func (h rateLimitedHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level > slog.LevelDebug && !h.lines.Allow() {
		r.Level = slog.LevelDebug
		if !h.Enabled(ctx, r.Level) {
			return nil
		}
	}
	return h.Handler.Handle(ctx, r)
}
