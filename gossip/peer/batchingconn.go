package peer

import (
	"bufio"
	"crypto/tls"
	"net"
	"sync"
)

const (
	// streamReadBufferSize is what a widened wire takes and gives in one system call.
	streamReadBufferSize = 256 << 10
	// maxTLSRecordSize is the longest record of TLS 1.3 (RFC 8446, 5.2), its header
	// included.
	maxTLSRecordSize = 5 + 16<<10 + 256
)

// batchingConn is the connection beneath TLS, whose records hold 16 KiB at most. One
// that carries a copy is widened: it reads many records at once, and the
// records of one write leave together. Most of what the encryption of a copy
// costs is system calls.
type batchingConn struct {
	net.Conn
	reader *bufio.Reader // nil until widened
	// Once the handshake is over: who is at the other end, and who trusts it.
	remote certHolder
	local  *identity

	mu      sync.Mutex
	pending []byte // records that wait for the end of their write
	inBatch bool
}

// underlyingConn is the wire beneath a connection of this package.
func underlyingConn(c *tls.Conn) *batchingConn {
	w, _ := c.NetConn().(*batchingConn) // every connection of a Port has one
	return w
}

// enableReadBuffer is called before the connection carries a stream, by its only user.
func (w *batchingConn) enableReadBuffer() {
	w.reader = bufio.NewReaderSize(w.Conn, streamReadBufferSize)
}

// Read ends with the trust in the other end, also where it has waited since before that.
func (w *batchingConn) Read(b []byte) (n int, err error) {
	if w.reader != nil {
		n, err = w.reader.Read(b)
	} else {
		n, err = w.Conn.Read(b)
	}
	if no := w.checkTrusted(); no != nil {
		return 0, no
	}
	return n, err
}

func (w *batchingConn) checkTrusted() error {
	if w.local == nil {
		return nil
	}
	return w.local.checkTrusted(w.remote.caFingerprint)
}

// hasBufferedRecord says that the next record is here as a whole. It belongs to the reader.
func (w *batchingConn) hasBufferedRecord() bool {
	return w.reader != nil && w.reader.Buffered() >= maxTLSRecordSize
}

// Write keeps the records of a gather for its end.
func (w *batchingConn) Write(b []byte) (int, error) {
	if no := w.checkTrusted(); no != nil {
		return 0, no
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.inBatch {
		return w.Conn.Write(b)
	}
	w.pending = append(w.pending, b...)
	return len(b), nil
}

// batchWrites sends what write writes in one piece. TLS numbers its records as it
// writes them, and here they stay in that order.
func (w *batchingConn) batchWrites(write func() (int, error)) (int, error) {
	w.mu.Lock()
	w.inBatch = true
	w.mu.Unlock()
	n, err := write()
	if flushed := w.flush(); err == nil && flushed != nil {
		return 0, flushed
	}
	return n, err
}

func (w *batchingConn) flush() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inBatch = false
	if len(w.pending) == 0 {
		return nil
	}
	_, err := w.Conn.Write(w.pending)
	w.pending = w.pending[:0]
	return err
}
