package peer

import (
	"bufio"
	"crypto/tls"
	"net"
	"sync"
)

const (
	// wireBuffer is what a widened wire takes and gives in one system call.
	wireBuffer = 256 << 10
	// maxRecord is the longest record of TLS 1.3 (RFC 8446, 5.2), its header
	// included.
	maxRecord = 5 + 16<<10 + 256
)

// batchingConn is the connection beneath TLS, whose records hold 16 KiB at most. One
// that carries a copy is widened: it reads many records at once, and the
// records of one write leave together. Most of what the encryption of a copy
// costs is system calls.
type batchingConn struct {
	net.Conn
	in *bufio.Reader // nil until widened
	// Once the handshake is over: who is at the other end, and who trusts it.
	other certHolder
	own   *identity

	mu     sync.Mutex
	out    []byte // records that wait for the end of their write
	corked bool
}

// wireOf is the wire beneath a connection of this package.
func wireOf(c *tls.Conn) *batchingConn {
	w, _ := c.NetConn().(*batchingConn) // every connection of a Port has one
	return w
}

// widen is called before the connection carries a stream, by its only user.
func (w *batchingConn) widen() { w.in = bufio.NewReaderSize(w.Conn, wireBuffer) }

// Read ends with the trust in the other end, also where it has waited since before that.
func (w *batchingConn) Read(b []byte) (n int, err error) {
	if w.in != nil {
		n, err = w.in.Read(b)
	} else {
		n, err = w.Conn.Read(b)
	}
	if no := w.distrusted(); no != nil {
		return 0, no
	}
	return n, err
}

func (w *batchingConn) distrusted() error {
	if w.own == nil {
		return nil
	}
	return w.own.trusts(w.other.authority)
}

// ready says that the next record is here as a whole. It belongs to the reader.
func (w *batchingConn) ready() bool { return w.in != nil && w.in.Buffered() >= maxRecord }

// Write keeps the records of a gather for its end.
func (w *batchingConn) Write(b []byte) (int, error) {
	if no := w.distrusted(); no != nil {
		return 0, no
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.corked {
		return w.Conn.Write(b)
	}
	w.out = append(w.out, b...)
	return len(b), nil
}

// gather sends what write writes in one piece. TLS numbers its records as it
// writes them, and here they stay in that order.
func (w *batchingConn) gather(write func() (int, error)) (int, error) {
	w.mu.Lock()
	w.corked = true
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
	w.corked = false
	if len(w.out) == 0 {
		return nil
	}
	_, err := w.Conn.Write(w.out)
	w.out = w.out[:0]
	return err
}
