package donor

import (
	"context"
	"net"
	"os"
	"sync"

	"resilver/healing/clone/bufferpool"
)

// BufferPoolDump accepts a recipient's request for the buffer pool dump, after checking that the recipient holds the
// rebuild lease. The returned function calls openDump, and sends that file over the given connection. It aborts if the
// recipient loses the lease.
func (d *Donor) BufferPoolDump(
	ctx context.Context, lease Lease, openDump func(context.Context) (*os.File, error),
) (func(context.Context, net.Conn) error, error) {
	gate, err := d.admit(ctx, lease)
	if err != nil {
		return nil, err
	}

	return func(ctx context.Context, conn net.Conn) error {
		ctx, cancel := context.WithCancelCause(ctx)
		var watcher sync.WaitGroup
		watcher.Go(func() { gate.watch(ctx, cancel) })
		defer watcher.Wait()
		defer cancel(nil)
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
		defer stop()

		file, err := openDump(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = file.Close() }()

		if err := bufferpool.Send(pacedWriter{ctx, gate, conn}, file); err != nil {
			return err
		}

		// Wait for the recipient to close the connection, because closing first could discard data that it has not
		// read. The recipient sends nothing, so this read returns only then.
		_, _ = conn.Read(make([]byte, 1))
		return nil
	}, nil
}

// pacedWriter applies a gate's rate limit and token check to each write.
type pacedWriter struct {
	ctx  context.Context
	gate *streamGate
	conn net.Conn
}

// Write sends p to the recipient once the rate limit allows it. It fails if the recipient no longer holds the rebuild
// lease.
func (w pacedWriter) Write(p []byte) (int, error) {
	if err := w.gate.pace(w.ctx, len(p)); err != nil {
		return 0, err
	}
	return w.conn.Write(p)
}
