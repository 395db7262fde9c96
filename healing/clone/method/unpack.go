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

// extractorExitGrace is how long an extractor that has closed its input may take to print its error and exit.
const extractorExitGrace = 2 * time.Second

var errExtractorExited = errors.New("exited before the end of its input")

// unpack extracts the backup that arrives on conn into job.CloneDir, and returns the backup's size. program is the
// extractor, mbstream or xbstream.
//
// The extractor takes any EOF for the end of a complete backup, so its input is closed only after the stream's trailer
// has been verified.
func (p *Physical) unpack(
	ctx context.Context, conn net.Conn, program string, job Job, report func(done, total int64),
) (int64, error) {
	r, w, err := tool.Pipe()
	if err != nil {
		return 0, err
	}
	defer func() { _ = w.Close() }()

	argv := []string{program, "-x", "-C", job.CloneDir}
	if p.opts.Parallel > 1 {
		argv = append(argv, "--parallel="+strconv.Itoa(p.opts.Parallel)) // only mbstream has -p
	}
	extractor, err := tool.Command{Argv: argv, UID: job.CommandLine.UID, GID: job.CommandLine.GID, Stdin: r}.Start()
	_ = r.Close()
	if err != nil {
		return 0, err
	}

	received, err := p.feedExtractor(ctx, conn, extractor, transfer.ReceiveOptions{
		To:           w,
		Progress:     report,
		StallTimeout: p.opts.StallTimeout,
		Partitioned:  job.Partitioned,
	})
	if err != nil {
		return 0, p.abortExtractor(extractor, err)
	}
	if err := w.Close(); err != nil {
		return 0, errors.Join(fmt.Errorf("unpack: %w", err), extractor.KillAndWait())
	}

	timeoutErr := fmt.Errorf("%s did not exit within %s after the stream ended", program, tool.ExitTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, tool.ExitTimeout, timeoutErr)
	defer cancel()
	if err := extractor.Wait(ctx); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrCopyFailed, err)
	}

	// The extractor also exits with status 0 if it stops at a file name that it rejects. On success it prints nothing.
	if extractor.ErrorOutput() != "" {
		return 0, fmt.Errorf("%w: %w", ErrCopyFailed, extractor.WrapError(errors.New("exited with status 0 but reported errors")))
	}
	return received, nil
}

// feedExtractor receives the backup from conn and writes it to opts.To, the input of extractor, the process that
// unpacks it. It returns the backup's size. It aborts with errExtractorExited if the extractor exits before the backup
// has ended.
func (p *Physical) feedExtractor(
	ctx context.Context, conn net.Conn, extractor *tool.Process, opts transfer.ReceiveOptions,
) (int64, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	watcherDone := make(chan struct{})
	go func() {
		defer close(watcherDone)
		select {
		case <-extractor.Done():
			cancel(errExtractorExited)
		case <-ctx.Done():
		}
	}()

	received, err := transfer.Receive(ctx, conn, opts)
	cancel(nil)
	<-watcherDone
	return received, err
}

// abortExtractor kills extractor, the process that unpacks the backup, after receiving the backup has failed with
// streamErr. It returns the error to report. That is normally streamErr. If the extractor failed first, streamErr is
// only a consequence, and the extractor's error is returned instead.
func (p *Physical) abortExtractor(extractor *tool.Process, streamErr error) error {
	extractorFailedFirst := errors.Is(streamErr, errExtractorExited) || errors.Is(streamErr, syscall.EPIPE)
	if !extractorFailedFirst {
		if stall, ok := errors.AsType[*transfer.StallError](streamErr); ok {
			streamErr = &StallError{After: stall.After}
		}
		return errors.Join(streamErr, extractor.KillAndWait())
	}

	select {
	case <-extractor.Done():
	case <-time.After(extractorExitGrace):
	}
	killErr := extractor.KillAndWait()

	var exitErr error
	if killErr == nil {
		exitErr = extractor.Wait(context.Background())
	}
	if exitErr == nil {
		exitErr = extractor.WrapError(errExtractorExited)
	}
	return fmt.Errorf("%w: %w", ErrCopyFailed, errors.Join(exitErr, killErr))
}
