package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// streamDispatcher owns the stream layer that was given to the node, and hands what it
// accepts to the layer of the raft instance that runs now. Between two
// instances connections are refused.
type streamDispatcher struct {
	underlying raft.StreamLayer
	log        *slog.Logger

	mu      sync.Mutex
	current *streamLayer
	closed  bool
	done    chan struct{}
}

func newStreamDispatcher(under raft.StreamLayer, log *slog.Logger) *streamDispatcher {
	g := &streamDispatcher{underlying: under, log: log, done: make(chan struct{})}
	go g.run()
	return g
}

// run accepts until the stream layer is closed.
func (g *streamDispatcher) run() {
	defer close(g.done)
	for {
		conn, err := g.underlying.Accept()
		if err != nil {
			g.mu.Lock()
			closed := g.closed
			g.mu.Unlock()
			if closed || errors.Is(err, net.ErrClosed) {
				return
			}
			g.log.Warn("raft accept failed", "err", err)
			time.Sleep(100 * time.Millisecond) // out of descriptors: do not spin
			continue
		}
		g.mu.Lock()
		l := g.current
		g.mu.Unlock()
		if l == nil || !l.offer(conn) {
			_ = conn.Close()
		}
	}
}

func (g *streamDispatcher) setLayer(l *streamLayer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.current = l
}

// Close closes the stream layer below and waits for the accept loop.
func (g *streamDispatcher) Close() error {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	err := g.underlying.Close()
	<-g.done
	return err
}

// streamLayer is the raft.StreamLayer of one raft instance. Closing it is the
// fence: every connection is closed, and neither dial nor accept work again.
type streamLayer struct {
	self             raft.ServerID
	address          raft.ServerAddress
	underlying       raft.StreamLayer
	resolve          func(raft.ServerID) string // present host:port of a member, empty: unknown
	checkPeerRelease func(node string, earlier bool) error

	accepted chan net.Conn
	ctx      context.Context // ends with the layer, and its connections with it
	cancel   context.CancelFunc
}

func (n *Node) newStreamLayer() *streamLayer {
	l := &streamLayer{
		self: n.id, address: addressOf(n.id, n.opts.PeerAddress), underlying: n.opts.Stream,
		resolve: n.resolveMember, checkPeerRelease: n.checkPeerRelease, accepted: make(chan net.Conn),
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// offer hands over an accepted connection.
func (l *streamLayer) offer(conn net.Conn) bool {
	select {
	case l.accepted <- l.bind(conn, l.self):
		return true
	case <-l.ctx.Done():
		return false
	}
}

// bind has a connection end with the layer, and one with an earlier release at the change-over.
func (l *streamLayer) bind(conn net.Conn, want raft.ServerID) *boundConn {
	c := &boundConn{Conn: conn, expectedID: want, stopAutoClose: context.AfterFunc(l.ctx, func() { _ = conn.Close() }), checkPeer: func() error { return nil }}
	if other, ok := conn.(interface{ Earlier() (string, bool) }); ok {
		c.checkPeer = func() error { return l.checkPeerRelease(other.Earlier()) }
	}
	return c
}

// Accept implements net.Listener.
func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Addr implements net.Listener: the address under which the group knows this
// incarnation.
func (l *streamLayer) Addr() net.Addr { return streamAddr(l.address) }

// Dial implements raft.StreamLayer. The first bytes name the incarnation that
// is meant, and another one hangs up: a wiped node never answers for its
// former self.
func (l *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if l.ctx.Err() != nil {
		return nil, net.ErrClosed
	}
	id, hostPort := splitAddress(address)
	if id == "" || len(id) > 255 {
		return nil, fmt.Errorf("dial raft peer: bad address %q", address)
	}
	if now := l.resolve(id); now != "" {
		hostPort = now
	}
	conn, err := l.underlying.Dial(raft.ServerAddress(hostPort), timeout)
	if err != nil {
		return nil, fmt.Errorf("%w %s: %w", errDial, id, err)
	}
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if _, err := conn.Write(append([]byte{byte(len(id))}, id...)); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("handshake with raft peer %s: %w", id, err)
	}
	_ = conn.SetDeadline(time.Time{})
	return l.bind(conn, ""), nil
}

// Close implements net.Listener. It may be called more than once.
func (l *streamLayer) Close() error {
	l.cancel()
	return nil
}

var errDial = errors.New("dial raft peer")

// retryingTransport sends entries and heartbeats again where a connection that it has kept turns out dead,
// as after a change of certificates. Raft would wait for the next heartbeat, and a leader with a
// single follower left has stepped down by then.
type retryingTransport struct{ *raft.NetworkTransport }

// AppendEntries implements raft.Transport. A follower may be sent the same ones twice.
func (t retryingTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (err error) {
	began := time.Now()
	for range rpcPoolSize + 1 {
		*resp = raft.AppendEntriesResponse{}
		err = t.NetworkTransport.AppendEntries(id, to, args, resp)
		if err == nil || errors.Is(err, errDial) || time.Since(began) > rpcTimeout/10 {
			break
		}
	}
	return err
}

// boundConn is a connection that ends with its layer. An accepted one checks the
// greeting at its first read.
type boundConn struct {
	net.Conn
	stopAutoClose func() bool
	checkPeer     func() error
	expectedID    raft.ServerID // empty: dialled by us, or greeted
}

func (c *boundConn) Read(b []byte) (int, error) {
	if c.expectedID != "" {
		if err := c.readHandshake(); err != nil {
			return 0, err
		}
		c.expectedID = ""
	}
	n, err := c.Conn.Read(b)
	if c.checkPeer() != nil {
		return 0, io.EOF // it was said once
	}
	return n, err
}

func (c *boundConn) Write(b []byte) (int, error) {
	if err := c.checkPeer(); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

// readHandshake reads whom the dialler meant. io.EOF ends the connection without
// noise: the dialler will learn of this node's new incarnation by gossip.
func (c *boundConn) readHandshake() error {
	var size [1]byte
	if _, err := io.ReadFull(c.Conn, size[:]); err != nil {
		return io.EOF
	}
	id := make([]byte, size[0])
	if _, err := io.ReadFull(c.Conn, id); err != nil || raft.ServerID(id) != c.expectedID {
		return io.EOF
	}
	return nil
}

func (c *boundConn) Close() error {
	c.stopAutoClose()
	return c.Conn.Close()
}

type streamAddr string

func (a streamAddr) Network() string { return "raft" }
func (a streamAddr) String() string  { return string(a) }
