package peer

import (
	"bufio"
	"context"
	"crypto/tls"
	"net"
	"sync"
)

// apiConn is an accepted connection of the peer API. It also hides the *tls.Conn from net/http, which would otherwise
// look for a handler of the negotiated ALPN protocol.
type apiConn struct {
	*tls.Conn
	caller certHolder
}

// closeSocket closes the TCP connection immediately, without sending TLS's close_notify alert.
func closeSocket(conn *tls.Conn) error { return conn.NetConn().Close() }

// tunnelConn is one end of a stream, after the HTTP upgrade. It supports TLS's half-close: after CloseWrite, the other
// end reads EOF but can continue to write.
type tunnelConn struct {
	*tls.Conn
	batching *batchingConn

	readAheadMu sync.Mutex
	readAhead   *bufio.Reader // holds stream data that was read together with the HTTP header; nil once drained

	writeMu   sync.Mutex
	onClose   func()
	closeOnce sync.Once
}

// newTunnelConn wraps a connection that has just been upgraded from HTTP to a byte stream, and tunes it for bulk
// transfer. readAhead is the reader from which the HTTP header was parsed. It may already hold the first bytes of the
// stream.
func newTunnelConn(conn *tls.Conn, readAhead *bufio.Reader, kind streamKind) *tunnelConn {
	tunnel := &tunnelConn{Conn: conn, batching: underlyingConn(conn), readAhead: readAhead}
	tunnel.batching.enableReadBuffer()
	kind.prepareForPartitions(tunnel.batching.Conn)
	return tunnel
}

// Read first returns the data that was buffered together with the HTTP header, and then reads from the connection.
func (c *tunnelConn) Read(buf []byte) (int, error) {
	c.readAheadMu.Lock()
	if c.readAhead != nil {
		if buffered := c.readAhead.Buffered(); buffered > 0 {
			n, err := c.readAhead.Read(buf[:min(len(buf), buffered)])
			c.readAheadMu.Unlock()
			return n, err
		}
		c.readAhead = nil
	}
	c.readAheadMu.Unlock()

	return c.Conn.Read(buf)
}

// Ready reports whether Read is certain to return data without blocking.
func (c *tunnelConn) Ready() bool { return c.batching.hasBufferedRecord() }

// Write sends all TLS records that data needs with a single write to the socket.
func (c *tunnelConn) Write(data []byte) (int, error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	return c.batching.batchWrites(func() (int, error) { return c.Conn.Write(data) })
}

// Close closes both directions immediately. Later calls return [net.ErrClosed].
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

// chanListener is a net.Listener for connections that the port has already accepted.
type chanListener struct {
	conns     chan net.Conn
	done      chan struct{}
	closeOnce sync.Once
}

func newChanListener() *chanListener {
	return &chanListener{conns: make(chan net.Conn), done: make(chan struct{})}
}

// deliver waits until Accept takes conn. It returns false if the listener is closed or ctx is cancelled first.
func (l *chanListener) deliver(ctx context.Context, conn net.Conn) bool {
	select {
	case l.conns <- conn:
		return true
	case <-l.done:
		return false
	case <-ctx.Done():
		return false
	}
}

func (l *chanListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.done:
		return nil, errPortClosed
	}
}

func (l *chanListener) Close() error {
	l.closeOnce.Do(func() { close(l.done) })
	return nil
}

// Addr implements net.Listener. It returns a placeholder, because this listener has no socket of its own.
func (l *chanListener) Addr() net.Addr { return advertisedAddr("peer") }
