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

// commitsLength is how long commits are timed without a clone: about as long as a clone takes.
const commitsLength = 8 * time.Second

// commitsAlone times commits at the primary where nothing is copied.
func (s *site) commitsAlone() measure {
	return measure{s, "commits on the primary, no clone running", func(ctx context.Context) error {
		commits, err := s.timeCommits(ctx, addRow, func(ctx context.Context) error { return lab.Pause(ctx, commitsLength) })
		if err != nil {
			return err
		}
		return s.noteLongest(commitAlone, commits)
	}}
}

// commitsDuring times them while the primary itself gives the copy.
func (s *site) commitsDuring() measure {
	return measure{s, "commits on the primary while it is the donor", func(ctx context.Context) error {
		var r *model.Record
		commits, err := s.timeCommits(ctx, addRow, func(ctx context.Context) (err error) {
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
		return s.noteLongest(commitDuring, within(commits, from, to))
	}}
}

func (s *site) noteLongest(figure Figure, commits ledger.Commits) error {
	if len(commits) == 0 {
		return errors.New("no commit during the measured interval")
	}
	s.noteTime(figure, commits.LongestLatency())
	return nil
}

// timeCommits commits one statement after the other while f runs.
func (s *site) timeCommits(ctx context.Context, statement func(turn int) string, f action) (commits ledger.Commits, err error) {
	writing, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() {
		var err error
		commits, err = s.primary.TimeCommits(writing, healDeadline, statement)
		done <- err
	}()
	err = f(ctx)
	stop()
	return commits, errors.Join(err, <-done)
}

// within are the commits that were under way at some time between the two.
func within(commits ledger.Commits, from, to time.Time) ledger.Commits {
	return slices.DeleteFunc(commits, func(c ledger.Commit) bool { return c.Sent.After(to) || c.Acknowledged.Before(from) })
}

func addRow(int) string {
	return "INSERT INTO lab.commits (at) VALUES ('" + time.Now().UTC().Format(time.RFC3339Nano) + "')"
}

// clientWait is how long a client waits for an answer before it tries anew.
const clientWait = 2 * time.Second

// asClient runs f while an ordinary reader of the replica asks for one row again
// and again, over TCP, until it is answered once more afterwards; and notes the
// longest time without an answer. Where no figure is wanted, nobody reads.
func (s *site) asClient(ctx context.Context, figure Figure, f action) error {
	if figure.Name == "" {
		return f(ctx)
	}
	db, err := s.openTCP(s.replica)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := ask(ctx, db); err != nil {
		return fmt.Errorf("read as a client: %w", err)
	}
	reading, stop := context.WithCancel(ctx)
	defer stop()
	over, longest := make(chan struct{}), make(chan time.Duration, 1)
	go func() { longest <- longestSilence(reading, db, over) }()
	err = f(ctx)
	close(over)
	if err != nil {
		stop()
	}
	defer time.AfterFunc(bootDeadline, stop).Stop()
	silence := <-longest
	if err == nil && reading.Err() != nil {
		err = fmt.Errorf("the client got no response within %s", bootDeadline)
	}
	if err == nil {
		s.noteTime(figure, silence)
	}
	return err
}

// longestSilence reads until a question that was asked after the end is answered.
func longestSilence(ctx context.Context, db *sql.DB, over <-chan struct{}) (longest time.Duration) {
	last := time.Now()
	for lab.Pause(ctx, quickPace) == nil {
		ended := false
		select {
		case <-over:
			ended = true
		default:
		}
		if ask(ctx, db) != nil {
			continue
		}
		longest, last = max(longest, time.Since(last)), time.Now()
		if ended {
			break
		}
	}
	return longest
}

func ask(ctx context.Context, db *sql.DB) error {
	ctx, cancel := context.WithTimeout(ctx, clientWait)
	defer cancel()
	var n int
	return db.QueryRowContext(ctx, "SELECT COUNT(*) FROM lab.bulk WHERE id = 1").Scan(&n)
}

// openTCP prepares connections of the ordinary account.
func (s *site) openTCP(n *lab.Node) (*sql.DB, error) {
	conf := mysql.NewConfig()
	conf.User, conf.Passwd, conf.Net = reader, s.password, "tcp"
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
