package peer

import (
	"bufio"
	"context"
	"crypto/tls"
	"net"
	"sync"
)

// apiConn is a connection of the peer API with the node behind it. It is not a
// *tls.Conn to net/http, which would look for a handler of the ALPN protocol.
type apiConn struct {
	*tls.Conn
	caller certHolder
}

// closeSocket closes the socket beneath TLS at once.
func closeSocket(c *tls.Conn) error { return c.NetConn().Close() }

// tunnelConn is one end of a tunnel: what was read ahead with the HTTP header
// comes first. Its half-close is TLS': CloseWrite is read as the end of the
// stream at the other end, which may go on writing.
type tunnelConn struct {
	*tls.Conn
	batching    *batchingConn
	readAhead   *bufio.Reader
	readAheadMu sync.Mutex
	writeMu     sync.Mutex
	onClose     func()
	closeOnce   sync.Once
}

// newTunnelConn takes conn over, of which head has read.
func newTunnelConn(conn *tls.Conn, head *bufio.Reader, kind streamKind) *tunnelConn {
	t := &tunnelConn{Conn: conn, batching: underlyingConn(conn), readAhead: head}
	t.batching.enableReadBuffer()
	kind.prepareForPartitions(t.batching.Conn)
	return t
}

func (c *tunnelConn) Read(b []byte) (int, error) {
	c.readAheadMu.Lock()
	if c.readAhead != nil {
		if n := c.readAhead.Buffered(); n > 0 {
			n, err := c.readAhead.Read(b[:min(len(b), n)])
			c.readAheadMu.Unlock()
			return n, err
		}
		c.readAhead = nil
	}
	c.readAheadMu.Unlock()
	return c.Conn.Read(b)
}

// Ready says that Read has something without waiting for it.
func (c *tunnelConn) Ready() bool { return c.batching.hasBufferedRecord() }

func (c *tunnelConn) Write(b []byte) (int, error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	return c.batching.batchWrites(func() (int, error) { return c.Conn.Write(b) })
}

// Close ends both directions at once.
func (c *tunnelConn) Close() error {
	err := net.ErrClosed
	c.closeOnce.Do(func() {
		err = closeSocket(c.Conn)
		if c.onClose != nil {
			c.onClose()
		}
	})
	return err
}

// chanListener is a net.Listener of connections accepted elsewhere.
type chanListener struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newChanListener() *chanListener {
	return &chanListener{conns: make(chan net.Conn), done: make(chan struct{})}
}

// deliver waits until somebody accepts the connection; false: nobody does.
func (l *chanListener) deliver(ctx context.Context, c net.Conn) bool {
	select {
	case l.conns <- c:
		return true
	case <-l.done:
	case <-ctx.Done():
	}
	return false
}

func (l *chanListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, errPortClosed
	}
}

func (l *chanListener) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

func (l *chanListener) Addr() net.Addr { return advertisedAddr("peer") }
