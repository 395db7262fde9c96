package sandbox

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/stall"
)

// RejectedError means that the server has rejected or skipped an archived transaction, as it would on any host.
type RejectedError struct {
	Piece int // the number of the piece with that transaction, or of a later one
	error
}

func (e *RejectedError) Unwrap() error { return e.error }

// batchBytes is the size from which a relay log gets no further piece. Tests lower it.
var batchBytes int64 = 16 << 20

const (
	// nextBatchName is the file in the work directory that is being filled while the server applies the previous batch.
	nextBatchName = "relay-next"

	// The interval between two probes of the applier grows, so that they do not count as progress of a stalled server.
	minReplayPoll = 5 * time.Millisecond
	maxReplayPoll = 500 * time.Millisecond
)

// relayFeed passes transactions to the applier of a temporary mysqld in batches, each of which is one relay log.
type relayFeed struct {
	server   *Server
	replayer *mysql.Replayer
	writer   *binlog.RelayWriter
	progress func(applied int)
	backup   gtidset.Set

	exhausted bool        // the source has no further piece
	lastSeen  gtidset.Set // the server's GTIDs at the last probe

	// These are verified.
	executed gtidset.Set
	applied  int
}

type batch struct {
	pieces       []binlog.Piece
	transactions int
	size         int64
	log, nextLog string // the names of its relay log and of the server's current one
}

func (f *relayFeed) applyAll(ctx context.Context) error {
	next, err := f.fetch(ctx)
	for err == nil && len(next.pieces) > 0 {
		current := next
		if err := f.server.unlessStalled(ctx, func(ctx context.Context) error { return f.install(ctx, &current) }); err != nil {
			return err
		}

		both, ctx := errgroup.WithContext(ctx)
		both.Go(func() error {
			err := f.server.unlessStalled(ctx, func(ctx context.Context) error { return f.apply(ctx, current) })
			if errors.Is(err, stall.ErrStalled) {
				return f.applierError(current, err)
			}
			return err
		})
		both.Go(func() (err error) {
			next, err = f.fetch(ctx)
			return err
		})
		err = both.Wait()
	}
	return err
}

// unlessStalled calls work, and cancels it if the server makes no progress with the replay.
func (s *Server) unlessStalled(ctx context.Context, work func(context.Context) error) error {
	return stall.Run(ctx, stall.Options{Activity: "the replay", PID: stall.Process(s.child.PID), Timeout: s.stallTimeout}, work)
}

// fetch writes the next batch to nextBatchName. The batch has no pieces if the source has none left.
func (f *relayFeed) fetch(ctx context.Context) (b batch, err error) {
	file, err := f.server.work.root.Create(nextBatchName, 0o600)
	if err != nil {
		return b, fmt.Errorf("write a relay log: %w", err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	log := bufio.NewWriterSize(file, 256<<10)
	_, _ = log.WriteString(rowlog.Magic) // Flush returns the error
	for !f.exhausted && b.size < batchBytes {
		piece, err := f.writer.WritePiece(ctx, log)
		if f.exhausted = err == io.EOF; f.exhausted { //nolint:errorlint // a wrapped io.EOF is a failed read, not the end
			break
		}
		if err != nil {
			return b, fmt.Errorf("read the transactions to replay: %w", err)
		}

		if err = log.Flush(); err == nil {
			b.size, err = file.Seek(0, io.SeekCurrent)
		}
		if err != nil {
			return b, fmt.Errorf("write a relay log: %w", err)
		}
		b.pieces = append(b.pieces, piece)
		b.transactions += piece.Transactions
	}
	return b, nil
}

// install makes the fetched batch the next relay log that the stopped applier will read.
func (f *relayFeed) install(ctx context.Context, b *batch) error {
	if err := f.replayer.AddRelayLog(ctx); err != nil {
		return err
	}
	work := f.server.work.root
	const maxIndexBytes = 1 << 20
	index, err := work.Read("relay.index", maxIndexBytes)
	if err != nil {
		return err
	}
	logs := strings.Split(strings.TrimSpace(string(index)), "\n")
	if len(logs) < 2 {
		return errors.New("the temporary mysqld has not added a relay log")
	}

	b.log, b.nextLog = filepath.Base(logs[len(logs)-2]), filepath.Base(logs[len(logs)-1])
	if err := work.Remove(b.log); err != nil {
		return err
	}
	return work.Rename(nextBatchName, work, b.log)
}

// apply runs the applier to the end of a batch, and verifies the result.
func (f *relayFeed) apply(ctx context.Context, b batch) error {
	if err := f.replayer.Start(ctx); err != nil {
		return err
	}
	if err := f.waitForEnd(ctx, b); err != nil {
		return err
	}
	if err := f.replayer.Stop(ctx); err != nil {
		return err
	}

	status, err := f.replayer.Status(ctx)
	if err != nil {
		return err
	}
	executed, applied, err := f.readProgress(status)
	if err != nil {
		return err
	}

	name, last := b.pieces[0].Name, b.pieces[len(b.pieces)-1]
	if len(b.pieces) > 1 {
		name += " to " + last.Name
	}
	switch want := last.Executed.Position(); {
	case !executed.Equal(want):
		return &RejectedError{last.Number, fmt.Errorf("GTID check: after %s the data has executed %q instead of %q", name, executed, want)}
	case applied != f.applied+b.transactions:
		return &RejectedError{last.Number, fmt.Errorf("GTID check: the server has applied %d transactions of %s instead of %d", applied-f.applied, name, b.transactions)}
	}
	f.executed, f.applied = last.Executed, applied
	f.report(applied)
	return nil
}

func (f *relayFeed) waitForEnd(ctx context.Context, b batch) error {
	started, reported := time.Now(), f.applied
	for {
		status, err := f.replayer.Status(ctx)
		if err != nil {
			return err
		}
		var applied int
		f.lastSeen, applied, err = f.readProgress(status)
		switch {
		case err != nil:
			return err
		case status.Failure != nil:
			return f.applierError(b, status.Failure)
		case status.RelayLog == b.nextLog, status.RelayLog == b.log && status.Offset >= b.size:
			return nil
		case applied > reported:
			reported = applied
			f.report(applied)
			stall.Report(ctx, stall.Status{Activity: "the replay", Elapsed: time.Since(started), Advanced: true})
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(min(max(time.Since(started)/20, minReplayPoll), maxReplayPoll)):
		}
	}
}

func (f *relayFeed) report(applied int) {
	if f.progress != nil {
		f.progress(applied)
	}
}

// readProgress returns the server's GTIDs, and its own count of the applied transactions.
func (f *relayFeed) readProgress(status mysql.ReplayStatus) (executed gtidset.Set, applied int, err error) {
	executed, err = gtidset.Parse(status.Executed)
	if err != nil || !gtidset.IsMySQL(status.Executed) {
		return executed, status.Begun, err
	}
	for interval := range gtidset.Intervals(executed.Subtract(f.backup).String()) {
		applied += int(interval.Last - interval.First + 1)
	}
	return executed, applied, nil
}

// applierError adds the failed transaction and its piece to the applier's error.
func (f *relayFeed) applierError(b batch, failure error) error {
	gtid, before, _ := binlog.FirstInRelayLog(f.server.work.root.Join(b.log), func(gtid string) bool {
		if list, ok := gtidset.ParseMariaDB(gtid); ok && len(list) == 1 {
			last, _ := f.lastSeen.LastInDomain(list[0].Domain)
			return list[0].Sequence > last
		}
		set, err := gtidset.Parse(gtid)
		return err != nil || !set.Subset(f.lastSeen)
	})

	piece := b.pieces[0]
	for _, piece = range b.pieces {
		if before -= piece.Transactions; before < 0 {
			break
		}
	}
	what := piece.Name
	if gtid != "" {
		what = "transaction " + gtid + " of " + what
	}

	err := fmt.Errorf("the server cannot apply %s: %w", what, failure)
	if errors.Is(failure, stall.ErrStalled) || errors.Is(failure, mysql.ErrOutOfResources) {
		return err
	}
	return &RejectedError{piece.Number, err}
}
