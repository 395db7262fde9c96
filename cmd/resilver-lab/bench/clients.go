package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// baselineCommitDuration is how long commits are timed without a clone. A clone takes about as long.
const baselineCommitDuration = 8 * time.Second

// commitLatencyWithoutClone measures the slowest commit on the primary while no clone runs.
func (tb *testbed) commitLatencyWithoutClone() measurement {
	return tb.newMeasurement("commits on the primary, no clone running", func(ctx context.Context) error {
		wait := func(ctx context.Context) error { return lab.Sleep(ctx, baselineCommitDuration) }
		commits, err := tb.timeCommits(ctx, insertRowStatement, wait)
		if err != nil {
			return err
		}
		return tb.recordSlowestCommit(commitWithoutClone, commits)
	})
}

// commitLatencyAsDonor measures the slowest commit on the primary while the replica clones it.
func (tb *testbed) commitLatencyAsDonor() measurement {
	return tb.newMeasurement("commits on the primary while it is the donor", func(ctx context.Context) error {
		var rebuild *model.Record
		commits, err := tb.timeCommits(ctx, insertRowStatement, func(ctx context.Context) (err error) {
			rebuild, err = tb.rebuildFrom(ctx, tb.primary)
			return err
		})
		if err != nil {
			return err
		}
		if rebuild.Donor != tb.primary.Name {
			return fmt.Errorf("the donor was %s, not the primary", rebuild.Donor)
		}

		secondsBeforeClone := lab.StepSeconds(rebuild, state.StepPreflight, state.StepQuarantine)
		cloneSeconds := lab.StepSeconds(rebuild, state.StepStage)
		cloneStart := rebuild.Started.Add(time.Duration(secondsBeforeClone * float64(time.Second)))
		cloneEnd := cloneStart.Add(time.Duration(cloneSeconds * float64(time.Second)))
		return tb.recordSlowestCommit(commitDuringClone, commitsOverlapping(commits, cloneStart, cloneEnd))
	})
}

func (tb *testbed) recordSlowestCommit(figure Figure, commits ledger.Commits) error {
	if len(commits) == 0 {
		return errors.New("no commit during the measured interval")
	}
	tb.recordDuration(figure, commits.LongestLatency())
	return nil
}

// timeCommits runs the action during, while a client commits one statement after another on the primary. It returns
// the client's commits. statement receives the sequence number of each write.
func (tb *testbed) timeCommits(ctx context.Context, statement func(seq int) string, during action) (ledger.Commits, error) {
	clientCtx, stopClient := context.WithCancel(ctx)
	defer stopClient()

	var commits ledger.Commits
	clientDone := make(chan error, 1)
	go func() {
		var err error
		commits, err = tb.primary.TimeCommits(clientCtx, healTimeout, statement)
		clientDone <- err
	}()

	err := during(ctx)
	stopClient()
	clientErr := <-clientDone
	return commits, errors.Join(err, clientErr)
}

// commitsOverlapping returns the commits that were in progress at some time between from and to. It modifies commits.
func commitsOverlapping(commits ledger.Commits, from, to time.Time) ledger.Commits {
	return slices.DeleteFunc(commits, func(c ledger.Commit) bool { return c.Sent.After(to) || c.Acknowledged.Before(from) })
}

// insertRowStatement returns an INSERT of the current time. It ignores the sequence number that timeCommits passes.
func insertRowStatement(int) string {
	return "INSERT INTO lab.commits (at) VALUES ('" + time.Now().UTC().Format(time.RFC3339Nano) + "')"
}

// clientReadTimeout is how long a client waits for a response before it retries.
const clientReadTimeout = 2 * time.Second

// measureReadDowntime runs disrupt while an unprivileged client repeatedly reads a row from the replica over TCP. The
// client stops after its first successful read after disrupt, and its longest gap between reads is recorded in figure.
// With noFigure, disrupt runs without a client.
func (tb *testbed) measureReadDowntime(ctx context.Context, figure Figure, disrupt action) error {
	if figure.Name == "" {
		return disrupt(ctx)
	}

	db, err := tb.openReaderPool(tb.replica)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := readOneRow(ctx, db); err != nil {
		return fmt.Errorf("read as a client: %w", err)
	}

	clientCtx, stopClient := context.WithCancel(ctx)
	defer stopClient()
	disruptionOver := make(chan struct{})
	clientResult := make(chan time.Duration, 1)
	go func() { clientResult <- longestReadGap(clientCtx, db, disruptionOver) }()

	err = disrupt(ctx)
	close(disruptionOver)
	if err != nil {
		stopClient()
	}

	timeout := time.AfterFunc(bootTimeout, stopClient)
	defer timeout.Stop()
	longestGap := <-clientResult
	if err != nil {
		return err
	}
	if clientCtx.Err() != nil {
		return fmt.Errorf("the client got no response within %s", bootTimeout)
	}

	tb.recordDuration(figure, longestGap)
	return nil
}

// longestReadGap reads repeatedly, and returns the longest time between two successful reads. It stops when a read
// succeeds that began after disruptionOver was closed, or when ctx is cancelled.
func longestReadGap(ctx context.Context, db *sql.DB, disruptionOver <-chan struct{}) (longest time.Duration) {
	lastSuccess := time.Now()
	for lab.Sleep(ctx, fastPollInterval) == nil {
		isFinalRead := false
		select {
		case <-disruptionOver:
			isFinalRead = true
		default:
		}

		if readOneRow(ctx, db) != nil {
			continue
		}
		longest = max(longest, time.Since(lastSuccess))
		lastSuccess = time.Now()
		if isFinalRead {
			break
		}
	}
	return longest
}

func readOneRow(ctx context.Context, db *sql.DB) error {
	ctx, cancel := context.WithTimeout(ctx, clientReadTimeout)
	defer cancel()

	var count int
	return db.QueryRowContext(ctx, "SELECT COUNT(*) FROM lab.bulk WHERE id = 1").Scan(&count)
}

// openReaderPool returns a pool of one TCP connection to node, which logs in as readerAccount.
func (tb *testbed) openReaderPool(node *lab.Node) (*sql.DB, error) {
	cfg := mysql.NewConfig()
	cfg.User = readerAccount
	cfg.Passwd = tb.readerPassword
	cfg.Net = "tcp"
	cfg.Addr = net.JoinHostPort(node.Address, strconv.Itoa(node.Port))
	cfg.Timeout = time.Second
	cfg.AllowNativePasswords = true
	cfg.Logger = &mysql.NopLogger{} // the driver also returns the errors that it would log

	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, fmt.Errorf("prepare a client: %w", err)
	}
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(1)
	return db, nil
}
