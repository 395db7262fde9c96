package transfer

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// errorFrameTimeout is how long a sender tries to write an error frame.
const errorFrameTimeout = 5 * time.Second

// SendOptions configures [Send].
type SendOptions struct {
	// From is the producer's output.
	From io.Reader
	// Finish is called once when From reaches EOF, and returns the producer's result. The trailer is sent only if that
	// is nil.
	Finish func() error
	// Appendix, if set, is called after Finish has succeeded, and returns the last data of the stream.
	Appendix func() ([]byte, error)
	// Throttle, if set, is called before n bytes of data are written. An error from it aborts the stream.
	Throttle func(ctx context.Context, n int) error
	// OnBytes, if set, is called with the size of each piece of data sent.
	OnBytes func(n int64)
	// Total is the estimated size of the data, for progress reports. 0 means unknown.
	Total int64
	// StallTimeout is how long one write may take. 0 means no limit.
	StallTimeout time.Duration
	// Blameless lists the errors for which the recipient should not blame the donor.
	Blameless []error
}

// Send writes the data from opts.From to w as a stream of checksummed frames. A successful stream ends with a trailer
// frame. If opts.From, opts.Finish or opts.Throttle fails, or ctx is cancelled, the stream ends with an error frame
// instead. Should that frame not arrive, the receiver still rejects the stream for lack of a trailer. Send closes
// nothing.
func Send(ctx context.Context, w io.Writer, opts SendOptions) error {
	if opts.From == nil || opts.Finish == nil {
		return errors.New("send a stream: From and Finish are required")
	}

	out := &deadlineWriter{w: w, timeout: opts.StallTimeout}
	stopInterrupt := context.AfterFunc(ctx, func() {
		out.interrupt()
		interruptRead(opts.From)
	})
	defer stopInterrupt()

	frames, err := writeGreeting(out)
	if err != nil {
		return fmt.Errorf("send a stream: %w", withCancelCause(ctx, err))
	}
	err = opts.sendBody(ctx, frames)
	if err == nil {
		err = frames.writeControlFrame(kindTrailer, frames.chain.trailer())
	}

	// A cancellation at the last moment also fails the stream, because it is unknown whether the trailer arrived.
	if err == nil && stopInterrupt() {
		return nil
	}

	err = withCancelCause(ctx, err)
	out.allowErrorFrame()
	_ = frames.writeControlFrame(kindError, opts.errorPayload(err))
	return fmt.Errorf("send a stream: %w", err)
}

// errorPayload encodes err as the payload of an error frame. If err is one of o.Blameless, the errors for which the
// donor is not at fault, the payload starts with blamelessMark.
func (o *SendOptions) errorPayload(err error) []byte {
	var payload []byte
	if slices.ContainsFunc(o.Blameless, func(cause error) bool { return errors.Is(err, cause) }) {
		payload = append(payload, blamelessMark)
	}
	return append(payload, oneLine(err.Error())...)
}

// sendBody sends the size estimate, all data from o.From and the appendix, but not the trailer.
func (o *SendOptions) sendBody(ctx context.Context, frames *frameWriter) error {
	if o.Total > 0 {
		if err := frames.writeControlFrame(kindTotal, binary.BigEndian.AppendUint64(nil, uint64(o.Total))); err != nil {
			return err
		}
	}

	if err := o.sendAll(ctx, frames, o.From); err != nil {
		return err
	}
	if err := o.Finish(); err != nil || o.Appendix == nil {
		return err
	}

	appendix, err := o.Appendix()
	if err != nil {
		return err
	}
	return o.sendAll(ctx, frames, bytes.NewReader(appendix))
}

// sendAll sends the data from a reader until EOF.
func (o *SendOptions) sendAll(ctx context.Context, frames *frameWriter, from io.Reader) error {
	buf := make([]byte, headerSize+bufferSize)
	for {
		n, err := from.Read(buf[headerSize:])
		if n > 0 {
			if err := o.sendData(ctx, frames, buf[:headerSize+n]); err != nil {
				return err
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("read the backup tool's output: %w", err)
		}
	}
}

// sendData waits for o.Throttle, writes one data frame, and reports the size of its data to o.OnBytes. buf holds
// headerSize bytes of room for the header, followed by the data.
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

// withCancelCause prefixes err with the cause of ctx's cancellation, if there is one and err does not already wrap it.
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
