package method

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"
	"time"

	"resilver/healing/clone/tool"
	"resilver/healing/clone/transfer"
)

// extractorExitGrace is how long a program that closed its input gets to say why.
const extractorExitGrace = 2 * time.Second

var errExtractorExited = errors.New("exited before the end of its input")

// unpack feeds the stream to the unpacking program. Its input is closed, which
// it takes for the end of a good stream whatever came (R22), only once the
// stream was proved whole.
func (p *Physical) unpack(ctx context.Context, conn net.Conn, program string, job Job, report func(done, total int64)) (int64, error) {
	r, w, err := tool.Pipe()
	if err != nil {
		return 0, err
	}
	defer func() { _ = w.Close() }()
	argv := []string{program, "-x", "-C", job.Staging}
	if p.opts.Parallel > 1 {
		argv = append(argv, "--parallel="+strconv.Itoa(p.opts.Parallel)) // only mbstream has -p
	}
	c, err := tool.Command{Argv: argv, UID: job.CommandLine.UID, GID: job.CommandLine.GID, Stdin: r}.Start()
	_ = r.Close()
	if err != nil {
		return 0, err
	}
	n, err := p.feedExtractor(ctx, conn, c, transfer.ReceiveOptions{To: w, Progress: report, StallTimeout: p.opts.StallTimeout, Partitioned: job.Partitioned})
	if err != nil {
		return 0, p.abortExtractor(c, err)
	}
	if err := w.Close(); err != nil {
		return 0, errors.Join(fmt.Errorf("unpack: %w", err), c.KillAndWait())
	}
	ctx, cancel := context.WithTimeoutCause(ctx, tool.ExitTimeout, fmt.Errorf("%s did not exit within %s after the stream ended", program, tool.ExitTimeout))
	defer cancel()
	if err := c.Wait(ctx); err != nil {
		return 0, err
	}
	// It has nothing to say where all is well, and ends with status 0 also
	// where it stopped at a file's name that it did not like.
	if c.ErrorOutput() != "" {
		return 0, c.WrapError(errors.New("exited with status 0 but reported errors"))
	}
	return n, nil
}

// feedExtractor receives into the program for as long as it lives.
func (p *Physical) feedExtractor(ctx context.Context, conn net.Conn, c *tool.Process, opts transfer.ReceiveOptions) (int64, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		select {
		case <-c.Done():
			cancel(errExtractorExited)
		case <-ctx.Done():
		}
	}()
	n, err := transfer.Receive(ctx, conn, opts)
	cancel(nil)
	<-watched
	return n, err
}

// abortExtractor ends the program. One that went first says why; what came of that to
// the stream says nothing.
func (p *Physical) abortExtractor(c *tool.Process, err error) error {
	first := errors.Is(err, errExtractorExited) || errors.Is(err, syscall.EPIPE)
	if first {
		select {
		case <-c.Done():
		case <-time.After(extractorExitGrace):
		}
	}
	gone := c.KillAndWait()
	var stall *transfer.StallError
	switch {
	case first:
		err = nil
		if gone == nil {
			err = c.Wait(context.Background())
		}
		if err == nil {
			err = c.WrapError(errExtractorExited)
		}
	case errors.As(err, &stall):
		err = &StallError{After: stall.After}
	}
	return errors.Join(err, gone)
}
