package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
)

// bufferSize of each direction. One end is always TLS, so there is nothing to
// splice; with buffers of this size a relay was as fast as no relay.
const bufferSize = 256 << 10

// Flow is what happens to the bytes of one direction on their way.
type Flow struct {
	// Throttle is called before each write of n bytes, and ends the stream with its
	// error; nil: there is no limit.
	Throttle func(ctx context.Context, n int) error
	// OnBytes is told of each write; nil: they are not counted.
	OnBytes func(n int64)
	// Chunk is the largest write, in bytes; 0: as large as the buffer.
	Chunk int

	dst, src net.Conn
}

// Proxy copies from one connection to the other, by the flow, and back, until
// both sources ended, one direction failed, or ctx ended; then both connections
// are closed. The end of one source is passed on as a half-close while the other
// direction goes on.
func Proxy(ctx context.Context, from, to net.Conn, there Flow) error {
	there.src, there.dst = from, to
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	closeBoth := func() {
		_ = from.Close()
		_ = to.Close()
	}
	stop := context.AfterFunc(ctx, closeBoth)
	defer closeBoth()
	defer stop()
	var wg sync.WaitGroup
	for _, f := range []Flow{there, {src: to, dst: from}} {
		wg.Go(func() {
			if err := f.copyUntilEOF(ctx); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// copyUntilEOF copies until the source ends.
func (f *Flow) copyUntilEOF(ctx context.Context) error {
	size := bufferSize
	if f.Chunk > 0 {
		size = min(size, f.Chunk)
	}
	buf := make([]byte, size)
	for {
		n, err := readAvailable(f.src, buf)
		if n > 0 {
			if err := f.write(ctx, buf[:n]); err != nil {
				return err
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			return closeWrite(f.dst)
		case err != nil:
			return fmt.Errorf("read a stream: %w", err)
		}
	}
}

// readAvailable reads once, and on while more is there without waiting: a stream
// in pieces of 16 KiB, TLS' records, is dearer than one in large ones.
func readAvailable(src io.Reader, buf []byte) (int, error) {
	n, err := src.Read(buf)
	more, ok := src.(interface{ Ready() bool })
	for ok && err == nil && n < len(buf) && more.Ready() {
		var m int
		m, err = src.Read(buf[n:])
		n += m
	}
	return n, err
}

func (f *Flow) write(ctx context.Context, b []byte) error {
	if f.Throttle != nil {
		if err := f.Throttle(ctx, len(b)); err != nil {
			return err
		}
	}
	n, err := f.dst.Write(b)
	if n > 0 && f.OnBytes != nil {
		f.OnBytes(int64(n))
	}
	if err != nil {
		return fmt.Errorf("write a stream: %w", err)
	}
	return nil
}

// closeWrite passes the end of a stream on. An end that is gone already needs
// no telling.
func closeWrite(c net.Conn) error {
	half, ok := c.(interface{ CloseWrite() error })
	if !ok {
		return fmt.Errorf("close a stream: a %T cannot be half-closed", c)
	}
	if err := half.CloseWrite(); err != nil && !errors.Is(err, net.ErrClosed) && !isNotConnected(err) {
		return fmt.Errorf("close a stream: %w", err)
	}
	return nil
}
