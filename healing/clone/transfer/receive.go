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
	"sync/atomic"
	"time"
)

// ReceiveOptions are where a stream goes and how long it may stand still.
type ReceiveOptions struct {
	// To gets the data. It must not be believed before Receive returns nil.
	To io.Writer
	// Progress is told how much has come and how much is expected, 0 for
	// unknown; it may be nil.
	Progress func(done, total int64)
	// StallTimeout is how long no byte of data may come, or go; 0: as long as ctx lives.
	StallTimeout time.Duration
	// Partitioned reports whether a network partition explains the silence. That time does not count towards
	// StallTimeout. It may be nil.
	Partitioned func() bool
}

// StallError is a stream in which no byte of data moved for too long.
type StallError struct{ After time.Duration }

func (e *StallError) Error() string {
	return fmt.Sprintf("the stream stalled: no data received for %s", e.After)
}

// Receive reads one stream and returns its number of bytes only where it is
// whole: every frame in its place, the trailer in agreement, nothing after it.
// Whatever else comes is an error: of the donor's own making a *DonorError,
// else one that wraps ErrIncomplete, unless ctx ended, it stalled (*StallError), or
// o.To refused a write. It closes nothing. r and o.To are interrupted where
// they know deadlines.
func Receive(ctx context.Context, r io.Reader, o ReceiveOptions) (int64, error) {
	if o.To == nil {
		return 0, errors.New("receive a stream: To is required")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(ctx, func() { interruptRead(r); interruptWrite(o.To) })
	defer stop()
	v := &receiver{opts: o}
	watch := v.watchForStall(cancel)
	n, err := v.readStream(r)
	watch()
	if err == nil && !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		return 0, fmt.Errorf("receive a stream: %w", withCancelCause(ctx, err))
	}
	return n, nil
}

type receiver struct {
	opts     ReceiveOptions
	activity atomic.Int64 // bytes of data taken and given
}

// watchForStall gives the stream up once nothing moved for o.Stall. The function it
// returns ends the watch.
func (v *receiver) watchForStall(giveUp context.CancelCauseFunc) (end func()) {
	if v.opts.StallTimeout <= 0 {
		return func() {}
	}
	done, gone := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(gone)
		tick := time.NewTicker(max(v.opts.StallTimeout/8, time.Millisecond))
		defer tick.Stop()
		last, since := int64(-1), time.Now()
		for {
			select {
			case <-done:
				return
			case now := <-tick.C:
				if moved := v.activity.Load(); moved != last || (v.opts.Partitioned != nil && v.opts.Partitioned()) {
					last, since = moved, now
				} else if now.Sub(since) >= v.opts.StallTimeout {
					giveUp(&StallError{After: v.opts.StallTimeout})
					return
				}
			}
		}
	}()
	return func() { close(done); <-gone }
}

func (v *receiver) readStream(r io.Reader) (int64, error) {
	in := bufio.NewReaderSize(r, bufferSize)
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
			v.activity.Add(1) // the line moves, whatever becomes of the bytes
			if _, err := v.opts.To.Write(payload); err != nil {
				return 0, fmt.Errorf("write the data: %w", err)
			}
			v.activity.Add(1)
			done += int64(len(payload))
		case kindTotal:
			if len(payload) != 8 {
				return 0, incompleteErrorf("its size estimate has an invalid length of %d bytes", len(payload))
			}
			total = int64(min(binary.BigEndian.Uint64(payload), math.MaxInt64))
		case kindError:
			return 0, parseDonorError(string(payload))
		case kindTrailer:
			return done, v.verifyTrailer(in, frames.chain, payload)
		default:
			return 0, incompleteErrorf("frame %d has an unknown type", frames.chain.nextFrame-1)
		}
		if v.opts.Progress != nil {
			v.opts.Progress(done, max(total, done))
		}
	}
}

// verifyTrailer holds the trailer against what came, and wants nothing after it.
func (v *receiver) verifyTrailer(in *bufio.Reader, s *checksumChain, trailer []byte) error {
	if len(trailer) != trailerSize || !bytes.Equal(trailer, s.trailer()) {
		return incompleteErrorf("its trailer does not match the %d bytes received", s.dataBytes)
	}
	if s.dataBytes == 0 {
		return incompleteErrorf("it is empty")
	}
	switch _, err := in.ReadByte(); {
	case err == nil:
		return incompleteErrorf("there are bytes after its trailer")
	case !errors.Is(err, io.EOF):
		return incompleteErrorf("read the end of the stream: %w", connectionLost(err))
	}
	return nil
}
