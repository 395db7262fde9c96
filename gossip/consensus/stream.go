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

// Every Raft connection begins with a handshake from the dialler: one length byte, and then the Raft id of the server
// that it wants to reach. Another incarnation closes the connection, so a wiped node never answers for the old one.

// maxHandshakeIDBytes is the longest Raft id that the handshake's length byte can describe.
const maxHandshakeIDBytes = 255

// errDial marks a failure to open a new connection.
var errDial = errors.New("dial raft peer")

// streamDispatcher owns Options.Stream, and passes the connections that it accepts to the running Raft instance. While
// no instance is running, it closes them.
type streamDispatcher struct {
	underlying raft.StreamLayer
	log        *slog.Logger

	mu      sync.Mutex
	current *streamLayer // nil while Raft is down
	closed  bool
	done    chan struct{} // closed when the accept loop has returned
}

// newStreamDispatcher starts accepting connections from underlying.
func newStreamDispatcher(underlying raft.StreamLayer, log *slog.Logger) *streamDispatcher {
	d := &streamDispatcher{underlying: underlying, log: log, done: make(chan struct{})}
	go d.run()
	return d
}

// run accepts and dispatches connections until the underlying stream layer is closed.
func (d *streamDispatcher) run() {
	defer close(d.done)
	for {
		conn, err := d.underlying.Accept()
		if err != nil {
			if d.isClosed() || errors.Is(err, net.ErrClosed) {
				return
			}
			d.log.Warn("raft accept failed", "err", err)
			time.Sleep(100 * time.Millisecond) // avoid a busy loop if the process is out of file descriptors
			continue
		}

		d.mu.Lock()
		layer := d.current
		d.mu.Unlock()
		if layer == nil || !layer.offer(conn) {
			_ = conn.Close()
		}
	}
}

func (d *streamDispatcher) isClosed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.closed
}

// setLayer directs new connections to layer. With nil, they are closed instead.
func (d *streamDispatcher) setLayer(layer *streamLayer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.current = layer
}

// Close closes the underlying stream layer, and waits for the accept loop to return.
func (d *streamDispatcher) Close() error {
	d.mu.Lock()
	d.closed = true
	d.mu.Unlock()

	err := d.underlying.Close()
	<-d.done
	return err
}

// streamLayer is the raft.StreamLayer of one Raft instance. Closing it isolates that instance for good: all of its
// connections are closed, and Dial and Accept fail.
type streamLayer struct {
	self       raft.ServerID
	address    raft.ServerAddress
	underlying raft.StreamLayer
	// resolve returns a member's current host:port, or "" if that is unknown.
	resolve func(raft.ServerID) string

	accepted chan net.Conn
	ctx      context.Context // cancelled by Close, which closes all connections
	cancel   context.CancelFunc
}

// newStreamLayer returns the stream layer for a new Raft instance.
func (n *Node) newStreamLayer() *streamLayer {
	layer := &streamLayer{
		self:       n.id,
		address:    addressOf(n.id, n.opts.PeerAddress),
		underlying: n.opts.Stream,
		resolve:    n.resolveMember,
		accepted:   make(chan net.Conn),
	}
	layer.ctx, layer.cancel = context.WithCancel(context.Background())
	return layer
}

// offer passes an incoming connection to Accept. It returns false if the layer is closed first.
func (l *streamLayer) offer(conn net.Conn) bool {
	select {
	case l.accepted <- l.bind(conn, l.self):
		return true
	case <-l.ctx.Done():
		return false
	}
}

// bind wraps conn so that it is closed together with the layer. expectedID is the Raft id that the dialler's handshake
// must name, or "" for an outgoing connection.
func (l *streamLayer) bind(conn net.Conn, expectedID raft.ServerID) *boundConn {
	return &boundConn{
		Conn:          conn,
		expectedID:    expectedID,
		stopAutoClose: context.AfterFunc(l.ctx, func() { _ = conn.Close() }),
	}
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

// Addr returns this node's Raft address, which consists of its Raft id and its host:port. It implements net.Listener.
func (l *streamLayer) Addr() net.Addr { return streamAddr(l.address) }

// Dial connects to the Raft server at address, preferring the server's current host:port from gossip. It then sends the
// Raft id of the server that it wants to reach, so that a node with another id closes the connection. It implements
// raft.StreamLayer.
func (l *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if l.ctx.Err() != nil {
		return nil, net.ErrClosed
	}
	id, hostPort := splitAddress(address)
	if id == "" || len(id) > maxHandshakeIDBytes {
		return nil, fmt.Errorf("dial raft peer: bad address %q", address)
	}
	if current := l.resolve(id); current != "" {
		hostPort = current
	}

	conn, err := l.underlying.Dial(raft.ServerAddress(hostPort), timeout)
	if err != nil {
		return nil, fmt.Errorf("%w %s: %w", errDial, id, err)
	}

	handshake := append([]byte{byte(len(id))}, id...)
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if _, err := conn.Write(handshake); err != nil {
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

// retryingTransport resends entries and heartbeats if a pooled connection turns out to be dead, as after a change of
// certificates. Raft itself would wait for the next heartbeat, and by then a leader with only one remaining follower
// has stepped down.
type retryingTransport struct{ *raft.NetworkTransport }

// AppendEntries sends log entries to a follower. It implements raft.Transport. A pooled connection may be dead, so it
// retries once for each connection that the pool can hold. It stops early if dialling fails, or after a tenth of
// rpcTimeout. It is safe to send a follower the same entries twice.
func (t retryingTransport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	start := time.Now()
	var err error
	for range rpcPoolSize + 1 {
		*resp = raft.AppendEntriesResponse{}
		err = t.NetworkTransport.AppendEntries(id, target, req, resp)
		if err == nil || errors.Is(err, errDial) || time.Since(start) > rpcTimeout/10 {
			break
		}
	}
	return err
}

// boundConn is a connection that is closed together with its streamLayer.
type boundConn struct {
	net.Conn
	stopAutoClose func() bool
	expectedID    raft.ServerID // empty if the connection is outgoing, or if the handshake has been read
}

// Read reads from the connection. On an incoming connection, the first read checks that the dialler has asked for this
// node's Raft id.
func (c *boundConn) Read(buf []byte) (int, error) {
	if c.expectedID != "" {
		if err := c.readHandshake(); err != nil {
			return 0, err
		}
		c.expectedID = ""
	}

	return c.Conn.Read(buf)
}

// readHandshake reads the Raft id that the dialler wants to reach, and checks that it is this node's. The two differ if
// this node was wiped and has rejoined under a new id, which the dialler will learn through gossip. Every failure is
// reported as io.EOF, which makes Raft close the connection without logging.
func (c *boundConn) readHandshake() error {
	var length [1]byte
	if _, err := io.ReadFull(c.Conn, length[:]); err != nil {
		return io.EOF
	}

	id := make([]byte, length[0])
	if _, err := io.ReadFull(c.Conn, id); err != nil || raft.ServerID(id) != c.expectedID {
		return io.EOF
	}
	return nil
}

func (c *boundConn) Close() error {
	c.stopAutoClose()
	return c.Conn.Close()
}

// streamAddr is a Raft address as a net.Addr.
type streamAddr string

func (a streamAddr) Network() string { return "raft" }
func (a streamAddr) String() string  { return string(a) }
