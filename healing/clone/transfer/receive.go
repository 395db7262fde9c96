package transfer

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// ReceiveOptions configures [Receive].
type ReceiveOptions struct {
	// To receives the data, which must not be trusted until Receive returns nil.
	To io.Writer
	// Progress, if set, is called with the bytes received and the estimated total, which is never less than that.
	Progress func(done, total int64)
	// StallTimeout is how long Receive may go without receiving or writing data. 0 means no limit.
	StallTimeout time.Duration
	// Partitioned reports whether a network partition explains why no data arrives. That time does not count towards
	// StallTimeout. It may be nil.
	Partitioned func() bool
}

// StallError means that a stream moved no data for too long.
type StallError struct{ After time.Duration }

func (e *StallError) Error() string {
	return fmt.Sprintf("the stream stalled: no data received for %s", e.After)
}

// Receive reads one stream into opts.To, and returns the number of data bytes. It succeeds only if every frame is
// intact and in order, the trailer matches, and nothing follows the trailer.
//
// An error that the donor sent is a *DonorError, and a stall is a *StallError. Any other error wraps ErrIncomplete,
// unless ctx was cancelled or a write to opts.To failed. Receive closes nothing. On cancellation or a stall, it
// interrupts a blocked read from r or write to opts.To, if they support deadlines.
func Receive(ctx context.Context, r io.Reader, opts ReceiveOptions) (int64, error) {
	if opts.To == nil {
		return 0, errors.New("receive a stream: To is required")
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopInterrupt := context.AfterFunc(ctx, func() {
		interruptRead(r)
		interruptWrite(opts.To)
	})
	defer stopInterrupt()

	recv := &receiver{opts: opts}
	stopWatching := recv.watchForStall(cancel)
	n, err := recv.readStream(r)
	stopWatching()

	if err == nil && !stopInterrupt() { // ctx was cancelled just as the stream ended
		err = context.Cause(ctx)
	}
	if err != nil {
		return 0, fmt.Errorf("receive a stream: %w", withCancelCause(ctx, err))
	}
	return n, nil
}

type receiver struct {
	opts     ReceiveOptions
	activity atomic.Int64 // incremented when a data frame arrives, and again when it has been written
}

// watchForStall starts a goroutine that calls abort if no data moves for opts.StallTimeout. Time during a network
// partition does not count. The returned function stops the goroutine.
func (r *receiver) watchForStall(abort context.CancelCauseFunc) (stop func()) {
	if r.opts.StallTimeout <= 0 {
		return func() {}
	}

	stopping := make(chan struct{})
	var watcher sync.WaitGroup
	watcher.Go(func() {
		ticker := time.NewTicker(max(r.opts.StallTimeout/8, time.Millisecond))
		defer ticker.Stop()

		lastActivity := int64(-1)
		lastActiveAt := time.Now()
		for {
			select {
			case <-stopping:
				return
			case now := <-ticker.C:
				activity := r.activity.Load()
				if activity != lastActivity || (r.opts.Partitioned != nil && r.opts.Partitioned()) {
					lastActivity, lastActiveAt = activity, now
				} else if now.Sub(lastActiveAt) >= r.opts.StallTimeout {
					abort(&StallError{After: r.opts.StallTimeout})
					return
				}
			}
		}
	})

	return func() {
		close(stopping)
		watcher.Wait()
	}
}

// readStream processes frames up to the trailer or the first error, and returns the number of data bytes.
func (r *receiver) readStream(stream io.Reader) (int64, error) {
	in := bufio.NewReaderSize(stream, bufferSize)
	frames, err := readGreeting(in)
	if err != nil {
		return 0, err
	}

	var done, total int64
	for {
		kind, payload, err := frames.readFrame()
		if err != nil {
			return 0, err
		}

		switch kind {
		case kindData:
			if len(payload) == 0 {
				return 0, incompleteErrorf("frame %d is empty", frames.chain.nextFrame-1)
			}
			frames.chain.countData(payload)
			r.activity.Add(1) // the connection is alive, even if the write blocks
			if _, err := r.opts.To.Write(payload); err != nil {
				return 0, fmt.Errorf("write the data: %w", err)
			}
			r.activity.Add(1)
			done += int64(len(payload))
		case kindTotal:
			if len(payload) != 8 {
				return 0, incompleteErrorf("its size estimate has an invalid length of %d bytes", len(payload))
			}
			total = int64(min(binary.BigEndian.Uint64(payload), math.MaxInt64))
		case kindError:
			return 0, parseDonorError(string(payload))
		case kindTrailer:
			return done, r.verifyTrailer(in, frames.chain, payload)
		default:
			return 0, incompleteErrorf("frame %d has an unknown type", frames.chain.nextFrame-1)
		}

		if r.opts.Progress != nil {
			r.opts.Progress(done, max(total, done))
		}
	}
}

// verifyTrailer checks that the trailer matches the data received, and that the stream ends after it.
func (r *receiver) verifyTrailer(in *bufio.Reader, chain *checksumChain, trailer []byte) error {
	if len(trailer) != trailerSize || !bytes.Equal(trailer, chain.trailer()) {
		return incompleteErrorf("its trailer does not match the %d bytes received", chain.dataBytes)
	}
	if chain.dataBytes == 0 {
		return incompleteErrorf("it is empty")
	}

	_, err := in.ReadByte()
	switch {
	case err == nil:
		return incompleteErrorf("there are bytes after its trailer")
	case !errors.Is(err, io.EOF):
		return incompleteErrorf("read the end of the stream: %w", connectionLost(err))
	}
	return nil
}
