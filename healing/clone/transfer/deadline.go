package transfer

import (
	"io"
	"sync"
	"time"
)

// expiredDeadline is a deadline that has passed: it interrupts what is waiting.
var expiredDeadline = time.Unix(1, 0)

// interruptRead ends a read under way, where the reader knows deadlines.
func interruptRead(r io.Reader) {
	if d, ok := r.(interface{ SetReadDeadline(time.Time) error }); ok {
		_ = d.SetReadDeadline(expiredDeadline)
	}
}

// interruptWrite ends a write under way, where the writer knows deadlines.
func interruptWrite(w io.Writer) {
	if d, ok := w.(interface{ SetWriteDeadline(time.Time) error }); ok {
		_ = d.SetWriteDeadline(expiredDeadline)
	}
}

// deadlineWriter gives every write its own deadline, where the writer knows
// deadlines, until it is interrupted.
type deadlineWriter struct {
	w       io.Writer
	timeout time.Duration

	mu            sync.Mutex
	deadlineFixed bool
}

func (d *deadlineWriter) Write(b []byte) (int, error) {
	d.mu.Lock()
	if !d.deadlineFixed && d.timeout > 0 {
		d.setDeadline(time.Now().Add(d.timeout))
	}
	d.mu.Unlock()
	return d.w.Write(b)
}

// interrupt ends the write under way and all that follow.
func (d *deadlineWriter) interrupt() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.deadlineFixed {
		d.deadlineFixed = true
		d.setDeadline(expiredDeadline)
	}
}

// allowErrorFrame lets the error frame through.
func (d *deadlineWriter) allowErrorFrame() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.deadlineFixed = true
	d.setDeadline(time.Now().Add(errorFrameTimeout))
}

func (d *deadlineWriter) setDeadline(t time.Time) {
	if w, ok := d.w.(interface{ SetWriteDeadline(time.Time) error }); ok {
		_ = w.SetWriteDeadline(t)
	}
}
