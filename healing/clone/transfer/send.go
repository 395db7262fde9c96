package transfer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// errorFrameTimeout is how long a sender tries to say why a stream ends.
const errorFrameTimeout = 5 * time.Second

// SendOptions are a producer and what its stream must keep to.
type SendOptions struct {
	// From is what the producer writes.
	From io.Reader
	// Finish is called once at the end of From, and says whether the producer
	// ended well: only then the stream gets its trailer.
	Finish func() error
	// Throttle is called before n bytes of data are written, and ends the stream
	// with its error; nil: there is no limit.
	Throttle func(ctx context.Context, n int) error
	// OnBytes is told of the bytes of data sent; it may be nil.
	OnBytes func(n int64)
	// Total is how many bytes are expected in all, for display; 0: unknown.
	Total int64
	// StallTimeout is how long one write may take; 0: as long as ctx lives.
	StallTimeout time.Duration
	// Blameless are the errors for which the recipient is not to blame the donor.
	Blameless []error
}

// Send writes the producer's bytes to w as one stream that proves its own end.
// Where the producer, Pace or ctx says no, the stream ends with one line of
// text instead, which the receiver takes for an error; so does it where that
// line cannot be sent either. It closes nothing.
func Send(ctx context.Context, w io.Writer, o SendOptions) error {
	if o.From == nil || o.Finish == nil {
		return errors.New("send a stream: From and Finish are required")
	}
	line := &deadlineWriter{w: w, timeout: o.StallTimeout}
	stop := context.AfterFunc(ctx, func() { line.interrupt(); interruptRead(o.From) })
	defer stop()
	frames, err := writeGreeting(line)
	if err != nil {
		return fmt.Errorf("send a stream: %w", withCancelCause(ctx, err))
	}
	if err = o.sendBody(ctx, frames); err == nil {
		err = frames.writeControlFrame(kindTrailer, frames.chain.trailer())
	}
	if err == nil && stop() {
		return nil
	}
	// A context that ended in this very moment has ended the stream: what
	// came of the trailer is not known.
	err = withCancelCause(ctx, err)
	line.allowErrorFrame()
	var said []byte
	if slices.ContainsFunc(o.Blameless, func(cause error) bool { return errors.Is(err, cause) }) {
		said = append(said, blamelessMark)
	}
	_ = frames.writeControlFrame(kindError, append(said, oneLine(err.Error())...))
	return fmt.Errorf("send a stream: %w", err)
}

// sendBody sends everything but the last frame.
func (o *SendOptions) sendBody(ctx context.Context, frames *frameWriter) error {
	if o.Total > 0 {
		if err := frames.writeControlFrame(kindTotal, binary.BigEndian.AppendUint64(nil, uint64(o.Total))); err != nil {
			return err
		}
	}
	buf := make([]byte, headerSize+bufferSize)
	for {
		n, err := o.From.Read(buf[headerSize:])
		if n > 0 {
			if err := o.sendData(ctx, frames, buf[:headerSize+n]); err != nil {
				return err
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			return o.Finish()
		case err != nil:
			return fmt.Errorf("read the backup tool's output: %w", err)
		}
	}
}

func (o *SendOptions) sendData(ctx context.Context, frames *frameWriter, buf []byte) error {
	n := len(buf) - headerSize
	if o.Throttle != nil {
		if err := o.Throttle(ctx, n); err != nil {
			return err
		}
	}
	if err := frames.writeFrame(kindData, buf); err != nil {
		return err
	}
	if o.OnBytes != nil {
		o.OnBytes(int64(n))
	}
	return nil
}

// withCancelCause puts the reason for which ctx ended before what came of it.
func withCancelCause(ctx context.Context, err error) error {
	cause := context.Cause(ctx)
	switch {
	case cause == nil || errors.Is(err, cause):
		return err
	case err == nil:
		return cause
	}
	return fmt.Errorf("%w (%w)", cause, err)
}
