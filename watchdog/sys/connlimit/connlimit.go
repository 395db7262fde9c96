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

// New returns a Limit without connections.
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

// Add starts counting a connection, and closes another one if there are too many.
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

// Read counts the bytes that it has read, and returns them when it is this connection's turn. If they exceed the limit,
// this connection may be the one that is closed.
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

// awaitTurn waits until the read rate allows this connection to continue. It queues on a channel instead of reserving a
// slot at once, because closed connections would keep their reservations.
func (c *Conn) awaitTurn() {
	select {
	case c.limit.queue <- struct{}{}:
		time.Sleep(c.limit.turns.Reserve().Delay())
		<-c.limit.queue
	case <-c.counted.Done():
	}
}

// Release stops counting a connection whose client has authenticated. It must not be called during a Read.
func (c *Conn) Release() { c.limit.updateAndEvict(func() { c.limit.removeLocked(c) }) }

// Close closes the connection, and stops counting it.
func (c *Conn) Close() error {
	defer c.Release()
	return c.Conn.Close()
}

// removeLocked stops counting c. It may be called more than once.
func (l *Limit) removeLocked(c *Conn) {
	l.conns = slices.DeleteFunc(l.conns, func(other *Conn) bool { return other == c })
	l.bytes -= c.bytes
	c.bytes = 0
	c.stopCounting()
}

// updateAndEvict calls update under the lock, and then closes connections until the limits hold again.
func (l *Limit) updateAndEvict(update func()) {
	var evicted []*Conn
	l.mu.Lock()
	update()
	for len(l.conns) > l.opts.Conns || l.bytes > l.opts.Bytes {
		weight := func(*Conn) int { return 1 }
		if l.bytes > l.opts.Bytes {
			weight = func(c *Conn) int { return c.bytes }
		}

		c := heaviest(l.conns, weight)
		_ = c.Conn.Close() // first, or it could be read like a released connection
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

// heaviest returns the heaviest connection of the origin with the highest total weight. Among equals it picks the first.
func heaviest(conns []*Conn, weight func(*Conn) int) *Conn {
	byOrigin := map[string]int{}
	for _, c := range conns {
		byOrigin[c.from] += weight(c)
	}
	return slices.MaxFunc(conns, func(a, b *Conn) int {
		return cmp.Or(byOrigin[a.from]-byOrigin[b.from], weight(a)-weight(b))
	})
}

// Guard applies the limit to an HTTP server, and returns the listener that it must serve instead of inner. A request's
// bytes count until it is answered, and closing a connection cancels its requests. Set the server's own ConnState and
// ConnContext first, because Guard wraps them.
func (l *Limit) Guard(server *http.Server, inner net.Listener) net.Listener {
	connState := server.ConnState
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		if c := countedConn(conn); state == http.StateIdle {
			l.updateAndEvict(func() {
				l.bytes -= c.bytes
				c.bytes = 0
			})
			c.awaitTurn() // one read may have brought many requests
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

// countedConn returns the Conn beneath a connection that a guarded server has accepted.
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

// Logger returns a logger for messages that unauthenticated clients can cause. It passes a burst of lines, and then one
// every ten seconds. The others are logged at level debug.
func Logger(l *slog.Logger) *slog.Logger {
	return slog.New(rateLimitedHandler{l.Handler(), rate.NewLimiter(rate.Every(10*time.Second), 20)})
}

type rateLimitedHandler struct {
	slog.Handler
	lines *rate.Limiter
}

func (h rateLimitedHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level > slog.LevelDebug && !h.lines.Allow() {
		r.Level = slog.LevelDebug
		if !h.Enabled(ctx, r.Level) {
			return nil
		}
	}
	return h.Handler.Handle(ctx, r)
}
