package peer

import (
	"bufio"
	"crypto/tls"
	"net"
	"sync"
)

const (
	// streamReadBufferSize is the most that a stream reads from its socket in one system call.
	streamReadBufferSize = 256 << 10
	// maxTLSRecordSize is the size of the longest TLS 1.3 record, including its header (RFC 8446, section 5.2).
	maxTLSRecordSize = 5 + 16<<10 + 256
)

// batchingConn is the connection underneath TLS. A TLS record holds at most 16 KiB, and most of the cost of encrypting
// a clone is in system calls. So for streams, batchingConn reads and writes many records in one call.
//
// It also fails all reads and writes once the CA of the remote node's certificate is no longer trusted.
type batchingConn struct {
	net.Conn
	reader *bufio.Reader // nil until enableReadBuffer is called

	// Port.identifyPeer sets these after the handshake.
	remote certHolder
	local  *identity

	mu      sync.Mutex
	pending []byte // the records of the current batch
	inBatch bool
}

// underlyingConn returns the batchingConn underneath a TLS connection that a Port has accepted or dialled.
func underlyingConn(conn *tls.Conn) *batchingConn {
	underlying, _ := conn.NetConn().(*batchingConn) // every connection of a Port has one
	return underlying
}

// enableReadBuffer makes later reads go through a large buffer, which saves system calls on a bulk transfer such as a
// clone. No other goroutine may be using the connection.
func (c *batchingConn) enableReadBuffer() {
	c.reader = bufio.NewReaderSize(c.Conn, streamReadBufferSize)
}

// Read reads from the connection, through the read buffer if that is enabled. It fails if the remote node's CA is no
// longer trusted. It checks that after reading, because the CA may be removed while the read is blocked.
func (c *batchingConn) Read(buf []byte) (n int, err error) {
	if c.reader != nil {
		n, err = c.reader.Read(buf)
	} else {
		n, err = c.Conn.Read(buf)
	}

	if trustErr := c.checkTrusted(); trustErr != nil {
		return 0, trustErr
	}
	return n, err
}

// checkTrusted returns an error if the CA of the remote node's certificate is no longer trusted.
func (c *batchingConn) checkTrusted() error {
	if c.local == nil {
		return nil // the handshake is still in progress
	}
	return c.local.checkTrusted(c.remote.caFingerprint)
}

// hasBufferedRecord reports whether the read buffer is certain to hold a complete TLS record. Only the goroutine that
// reads may call it.
func (c *batchingConn) hasBufferedRecord() bool {
	return c.reader != nil && c.reader.Buffered() >= maxTLSRecordSize
}

// Write sends data, or buffers it while batchWrites is running.
func (c *batchingConn) Write(data []byte) (int, error) {
	if err := c.checkTrusted(); err != nil {
		return 0, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.inBatch {
		return c.Conn.Write(data)
	}
	c.pending = append(c.pending, data...)
	return len(data), nil
}

// batchWrites calls write, buffers everything that is written to c meanwhile, and then sends it in one piece. The data
// keeps its order, which matters because TLS numbers its records as it writes them.
func (c *batchingConn) batchWrites(write func() (int, error)) (int, error) {
	c.mu.Lock()
	c.inBatch = true
	c.mu.Unlock()

	n, err := write()
	flushErr := c.flush()
	if err == nil && flushErr != nil {
		return 0, flushErr
	}
	return n, err
}

// flush ends the current batch and sends its data.
func (c *batchingConn) flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.inBatch = false
	if len(c.pending) == 0 {
		return nil
	}
	_, err := c.Conn.Write(c.pending)
	c.pending = c.pending[:0]
	return err
}
