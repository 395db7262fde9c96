package bench

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog"
)

const (
	// commitPause is between the commits of the client that times them.
	commitPause = 2 * time.Millisecond
	// commitsLength is how long it commits where nothing is copied: about as
	// long as a copy takes.
	commitsLength = 8 * time.Second
)

// commitsAlone times commits at the primary where nothing is copied.
func (s *site) commitsAlone() measure {
	return measure{"commits at the primary, no copy", func(ctx context.Context) error {
		commits, err := s.timeCommits(ctx, addRow, func(ctx context.Context) error { return lab.Pause(ctx, commitsLength) })
		if err != nil {
			return err
		}
		return s.noteLongest(commitAlone, commits)
	}}
}

// commitsDuring times them while the primary itself gives the copy.
func (s *site) commitsDuring() measure {
	return measure{"commits at the primary, which gives the copy", func(ctx context.Context) error {
		var r *watchdog.Record
		commits, err := s.timeCommits(ctx, addRow, func(ctx context.Context) (err error) {
			r, err = s.rebuildFrom(ctx, s.primary)
			return err
		})
		if err != nil {
			return err
		}
		if r.Donor != s.primary.Name {
			return fmt.Errorf("it copied from %s, not from the primary", r.Donor)
		}
		before := lab.StepSeconds(r, watchdog.StepPreflight, watchdog.StepQuarantine)
		from := r.Started.Add(time.Duration(before * float64(time.Second)))
		to := from.Add(time.Duration(lab.StepSeconds(r, watchdog.StepStage) * float64(time.Second)))
		return s.noteLongest(commitDuring, within(commits, from, to))
	}}
}

// timed is a commit that was acknowledged.
type timed struct {
	began time.Time
	took  time.Duration
}

func (s *site) noteLongest(figure Figure, commits []timed) error {
	if len(commits) == 0 {
		return errors.New("no commit fell into the time that counts")
	}
	longest := slices.MaxFunc(commits, func(a, b timed) int { return cmp.Compare(a.took, b.took) })
	s.note(figure, float64(longest.took)/float64(time.Millisecond))
	return nil
}

// timeCommits commits one statement after the other while f runs.
func (s *site) timeCommits(ctx context.Context, statement func(turn int) string, f func(context.Context) error) (commits []timed, err error) {
	writing, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() {
		var err error
		commits, err = s.commit(writing, statement)
		done <- err
	}()
	err = f(ctx)
	stop()
	return commits, errors.Join(err, <-done)
}

// within are the commits that were under way at some time between the two.
func within(commits []timed, from, to time.Time) []timed {
	return slices.DeleteFunc(commits, func(c timed) bool { return c.began.After(to) || c.began.Add(c.took).Before(from) })
}

func addRow(int) string {
	return "INSERT INTO lab.commits (at) VALUES ('" + time.Now().UTC().Format(time.RFC3339Nano) + "')"
}

// commit writes until ctx ends; each statement is a transaction of its own.
func (s *site) commit(ctx context.Context, statement func(turn int) string) (commits []timed, err error) {
	session, end := context.WithTimeout(context.WithoutCancel(ctx), healDeadline) // the last commit is waited for
	defer end()
	err = s.primary.Session(session, func(session context.Context, conn *sql.Conn) error {
		for turn := 0; ctx.Err() == nil; turn++ {
			text, began := statement(turn), time.Now()
			if _, err := conn.ExecContext(session, text); err != nil {
				return fmt.Errorf("commit a row: %w", err)
			}
			commits = append(commits, timed{began, time.Since(began)})
			_ = lab.Pause(ctx, commitPause)
		}
		return nil
	})
	return commits, err
}

// besideLength is how long a client writes beside comparisons, and leastCommits how many
// commits have a slowest hundredth that is more than one of them.
const (
	besideLength = 12 * time.Second
	leastCommits = 200
)

// commitsBeside times a client's commits beside comparisons, one after the other. The last of
// them ends without the client.
func (s *site) commitsBeside(way comparison) measure {
	return measure{"a client beside " + way.name, func(ctx context.Context) error {
		compared := make(chan error, 1)
		commits, err := s.timeCommits(ctx, s.addOrChange, func(ctx context.Context) error {
			began := time.Now()
			go func() {
				var err error
				for way.run != nil && err == nil && time.Since(began) < besideLength {
					err = way.run(ctx)
				}
				compared <- err
			}()
			return lab.Pause(ctx, besideLength)
		})
		if err := errors.Join(err, <-compared); err != nil {
			return err
		}
		if len(commits) < leastCommits {
			return fmt.Errorf("%d commits in %s: too few to tell the slowest hundredth", len(commits), besideLength)
		}
		s.note(way.commit, float64(slowest(commits))/float64(time.Millisecond))
		return nil
	}}
}

// comparesBusy notes how long a comparison takes beside the same client.
func (s *site) comparesBusy(way comparison) measure {
	return measure{way.name + ", while a client writes", func(ctx context.Context) error {
		var took time.Duration
		_, err := s.timeCommits(ctx, s.addOrChange, func(ctx context.Context) error {
			began := time.Now()
			err := way.run(ctx)
			took = time.Since(began)
			return err
		})
		if err == nil {
			s.note(way.busy, took.Seconds())
		}
		return err
	}}
}

// addOrChange is by turns a new row in a small table, and a change of any row of the large one.
func (s *site) addOrChange(turn int) string {
	if turn%2 == 0 {
		return addRow(turn)
	}
	// A large prime's multiples visit the rows far apart from each other.
	return fmt.Sprintf("%s WHERE id = %d", touch, 1+turn*7919%(s.DataMB*lab.RowsPerMB))
}

// slowest is the 99th percentile of how long commits took.
func slowest(commits []timed) time.Duration {
	var took []time.Duration
	for _, c := range commits {
		took = append(took, c.took)
	}
	slices.Sort(took)
	return took[(len(took)*99+99)/100-1]
}
