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

// baselineCommitDuration is how long commits are timed without a clone: about as long as a clone takes.
const baselineCommitDuration = 8 * time.Second

// commitLatencyWithoutClone times commits at the primary where nothing is copied.
func (s *testbed) commitLatencyWithoutClone() measurement {
	return measurement{s, "commits on the primary, no clone running", func(ctx context.Context) error {
		commits, err := s.timeCommits(ctx, insertRowStatement, func(ctx context.Context) error { return lab.Pause(ctx, baselineCommitDuration) })
		if err != nil {
			return err
		}
		return s.recordSlowestCommit(commitWithoutClone, commits)
	}}
}

// commitLatencyAsDonor times them while the primary itself gives the copy.
func (s *testbed) commitLatencyAsDonor() measurement {
	return measurement{s, "commits on the primary while it is the donor", func(ctx context.Context) error {
		var r *model.Record
		commits, err := s.timeCommits(ctx, insertRowStatement, func(ctx context.Context) (err error) {
			r, err = s.rebuildFrom(ctx, s.primary)
			return err
		})
		if err != nil {
			return err
		}
		if r.Donor != s.primary.Name {
			return fmt.Errorf("the donor was %s, not the primary", r.Donor)
		}
		before := lab.StepSeconds(r, state.StepPreflight, state.StepQuarantine)
		from := r.Started.Add(time.Duration(before * float64(time.Second)))
		to := from.Add(time.Duration(lab.StepSeconds(r, state.StepStage) * float64(time.Second)))
		return s.recordSlowestCommit(commitDuringClone, commitsOverlapping(commits, from, to))
	}}
}

func (s *testbed) recordSlowestCommit(figure Figure, commits ledger.Commits) error {
	if len(commits) == 0 {
		return errors.New("no commit during the measured interval")
	}
	s.recordDuration(figure, commits.LongestLatency())
	return nil
}

// timeCommits commits one statement after the other while f runs.
func (s *testbed) timeCommits(ctx context.Context, statement func(turn int) string, f action) (commits ledger.Commits, err error) {
	writing, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() {
		var err error
		commits, err = s.primary.TimeCommits(writing, healTimeout, statement)
		done <- err
	}()
	err = f(ctx)
	stop()
	return commits, errors.Join(err, <-done)
}

// commitsOverlapping are the commits that were under way at some time between the two.
func commitsOverlapping(commits ledger.Commits, from, to time.Time) ledger.Commits {
	return slices.DeleteFunc(commits, func(c ledger.Commit) bool { return c.Sent.After(to) || c.Acknowledged.Before(from) })
}

func insertRowStatement(int) string {
	return "INSERT INTO lab.commits (at) VALUES ('" + time.Now().UTC().Format(time.RFC3339Nano) + "')"
}

// clientReadTimeout is how long a client waits for an answer before it tries anew.
const clientReadTimeout = 2 * time.Second

// measureReadDowntime runs f while an ordinary reader of the replica asks for one row again
// and again, over TCP, until it is answered once more afterwards; and notes the
// longest time without an answer. Where no figure is wanted, nobody reads.
func (s *testbed) measureReadDowntime(ctx context.Context, figure Figure, f action) error {
	if figure.Name == "" {
		return f(ctx)
	}
	db, err := s.openReaderPool(s.replica)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := readOneRow(ctx, db); err != nil {
		return fmt.Errorf("read as a client: %w", err)
	}
	reading, stop := context.WithCancel(ctx)
	defer stop()
	over, longest := make(chan struct{}), make(chan time.Duration, 1)
	go func() { longest <- longestReadGap(reading, db, over) }()
	err = f(ctx)
	close(over)
	if err != nil {
		stop()
	}
	defer time.AfterFunc(bootTimeout, stop).Stop()
	silence := <-longest
	if err == nil && reading.Err() != nil {
		err = fmt.Errorf("the client got no response within %s", bootTimeout)
	}
	if err == nil {
		s.recordDuration(figure, silence)
	}
	return err
}

// longestReadGap reads until a question that was asked after the end is answered.
func longestReadGap(ctx context.Context, db *sql.DB, over <-chan struct{}) (longest time.Duration) {
	last := time.Now()
	for lab.Pause(ctx, fastPollInterval) == nil {
		ended := false
		select {
		case <-over:
			ended = true
		default:
		}
		if readOneRow(ctx, db) != nil {
			continue
		}
		longest, last = max(longest, time.Since(last)), time.Now()
		if ended {
			break
		}
	}
	return longest
}

func readOneRow(ctx context.Context, db *sql.DB) error {
	ctx, cancel := context.WithTimeout(ctx, clientReadTimeout)
	defer cancel()
	var n int
	return db.QueryRowContext(ctx, "SELECT COUNT(*) FROM lab.bulk WHERE id = 1").Scan(&n)
}

// openReaderPool prepares connections of the ordinary account.
func (s *testbed) openReaderPool(n *lab.Node) (*sql.DB, error) {
	conf := mysql.NewConfig()
	conf.User, conf.Passwd, conf.Net = readerAccount, s.readerPassword, "tcp"
	conf.Addr = net.JoinHostPort(n.Address, strconv.Itoa(n.Port))
	conf.Timeout, conf.AllowNativePasswords = time.Second, true
	conf.Logger = &mysql.NopLogger{} // what it would log comes as an error too
	connector, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, fmt.Errorf("prepare a client: %w", err)
	}
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(1)
	return db, nil
}
