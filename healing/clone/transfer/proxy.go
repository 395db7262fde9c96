package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
)

// bufferSize is the size of the copy buffer for each direction. One end is always TLS, so splice(2) cannot be used.
// With this size, a relay was measured to be as fast as a direct connection.
const bufferSize = 256 << 10

// Flow configures the throttling and accounting of one direction of a [Proxy].
type Flow struct {
	// Throttle, if set, is called before each write of n bytes. An error from it aborts the stream.
	Throttle func(ctx context.Context, n int) error
	// OnBytes, if set, is called with the size of each write.
	OnBytes func(n int64)
	// MaxWriteSize is the largest write, in bytes. 0 means the size of the buffer.
	MaxWriteSize int

	dst, src net.Conn
}

// Proxy copies data between two connections in both directions, and then closes both. forwardFlow supplies a throttle
// and a byte counter, which apply only to the direction from src to dst. An EOF in one direction is passed on as a
// half-close, while the other direction continues. Proxy returns when both directions have reached EOF, one has failed,
// or ctx is cancelled.
func Proxy(ctx context.Context, src, dst net.Conn, forwardFlow Flow) error {
	forwardFlow.src, forwardFlow.dst = src, dst
	backwardFlow := Flow{src: dst, dst: src}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	closeBoth := func() {
		_ = src.Close()
		_ = dst.Close()
	}
	stop := context.AfterFunc(ctx, closeBoth)
	defer closeBoth()
	defer stop()

	var wg sync.WaitGroup
	for _, flow := range []Flow{forwardFlow, backwardFlow} {
		wg.Go(func() {
			if err := flow.copyUntilEOF(ctx); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// copyUntilEOF copies the source to the destination, and then half-closes the destination.
func (f *Flow) copyUntilEOF(ctx context.Context) error {
	size := bufferSize
	if f.MaxWriteSize > 0 {
		size = min(size, f.MaxWriteSize)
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

// readAvailable reads from src into buf once, and keeps reading while more data is available without blocking. One read
// of a TLS connection yields at most one 16 KiB record, and forwarding each record with its own write would be less
// efficient.
func readAvailable(src io.Reader, buf []byte) (int, error) {
	total, err := src.Read(buf)
	buffered, ok := src.(interface{ Ready() bool })
	for ok && err == nil && total < len(buf) && buffered.Ready() {
		var n int
		n, err = src.Read(buf[total:])
		total += n
	}
	return total, err
}

// write waits for Throttle, writes b to the destination, and reports the bytes written to OnBytes.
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

// closeWrite half-closes a connection. It is not an error if the connection is already closed.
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
