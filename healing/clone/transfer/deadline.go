package transfer

import (
	"io"
	"sync"
	"time"
)

// expiredDeadline is in the past, so setting it interrupts blocked I/O.
var expiredDeadline = time.Unix(1, 0)

// interruptRead aborts a blocked read, if the reader supports deadlines.
func interruptRead(r io.Reader) {
	if conn, ok := r.(interface{ SetReadDeadline(time.Time) error }); ok {
		_ = conn.SetReadDeadline(expiredDeadline)
	}
}

// interruptWrite aborts a blocked write, if the writer supports deadlines.
func interruptWrite(w io.Writer) {
	if conn, ok := w.(interface{ SetWriteDeadline(time.Time) error }); ok {
		_ = conn.SetWriteDeadline(expiredDeadline)
	}
}

// deadlineWriter applies a timeout to each write, if the underlying writer supports deadlines.
type deadlineWriter struct {
	w       io.Writer
	timeout time.Duration // 0 means none

	mu            sync.Mutex
	deadlineFixed bool // the stream is ending, so Write no longer extends the deadline
}

// Write writes b to the underlying writer, with a deadline of d.timeout from now. It leaves the deadline unchanged if
// there is no timeout, or if the stream is ending and has its final deadline.
func (d *deadlineWriter) Write(b []byte) (int, error) {
	d.mu.Lock()
	if !d.deadlineFixed && d.timeout > 0 {
		d.setDeadline(time.Now().Add(d.timeout))
	}
	d.mu.Unlock()
	return d.w.Write(b)
}

// interrupt makes the current write and all later ones fail, by setting a deadline in the past. It does nothing if a
// final deadline is already set.
func (d *deadlineWriter) interrupt() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.deadlineFixed {
		d.deadlineFixed = true
		d.setDeadline(expiredDeadline)
	}
}

// allowErrorFrame sets a final write deadline, which leaves time to send the receiver an error message. It does so even
// if [deadlineWriter.interrupt] has made writes fail.
func (d *deadlineWriter) allowErrorFrame() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.deadlineFixed = true
	d.setDeadline(time.Now().Add(errorFrameTimeout))
}

// setDeadline sets the write deadline of the underlying writer, if that writer supports deadlines.
func (d *deadlineWriter) setDeadline(t time.Time) {
	if w, ok := d.w.(interface{ SetWriteDeadline(time.Time) error }); ok {
		_ = w.SetWriteDeadline(t)
	}
}
