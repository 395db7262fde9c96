package bench

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// scanFigures are those of one way to compare all rows.
type scanFigures struct{ time, busy, read, sent, longest, commit Figure }

func scanFiguresOf(name, text string) scanFigures {
	return scanFigures{
		time:    Figure{Name: name + ".time", Text: text, Unit: seconds},
		busy:    Figure{Name: name + ".busy", Text: text + ", while a client writes", Unit: seconds},
		read:    Figure{Name: name + ".read", Text: text + ": rows that the primary reads", Unit: rows},
		sent:    Figure{Name: name + ".sent", Text: text + ": what the primary sends", Unit: kilobytes},
		longest: Figure{Name: name + ".longest", Text: text + ": the longest statement there", Unit: milliseconds},
		commit:  Figure{Name: name + ".commit", Text: text, Unit: milliseconds},
	}
}

var (
	byScan = scanFiguresOf("scan", "resilver scan")
	byTool = scanFiguresOf("checksum", checksumProgram)
	noScan = scanFiguresOf("none", "no comparison")
)

// declaredScan are the figures of comparisons in the order of the document.
func declaredScan(engine string) (fs figures) {
	ways := []scanFigures{byScan, byTool}
	if engine != lab.MariaDB {
		ways = ways[:1]
	}
	for _, w := range ways {
		fs.declare("All rows of both replicas compared", w.time, w.busy, w.read, w.sent, w.longest)
	}
	for _, w := range append([]scanFigures{noScan}, ways...) {
		fs.declare("Commits of a client beside it, 99th percentile", w.commit)
	}
	return fs
}

// scanGoals are the project's for comparisons of all rows.
var scanGoals = []goal{
	{"all rows of both replicas compared, against " + checksumProgram, []string{lab.MariaDB}, ratio(byScan.time, byTool.time), 1, false, times},
	{"what a client's commits take longer beside it, against the same", []string{lab.MariaDB}, longerCommits, 0.5, false, times},
}

// leastLonger is what commits take longer beside pt-table-checksum, at least, in milliseconds:
// less is as much as they differ by from one round to the next.
const leastLonger = 2

// longerCommits is how much longer commits take beside resilver scan than without, in parts of
// what they take longer beside the other.
func longerCommits(fs figures) (float64, bool) {
	without, a := fs.medianOf(noScan.commit.Name)
	ours, b := fs.medianOf(byScan.commit.Name)
	theirs, c := fs.medianOf(byTool.commit.Name)
	return max(0, ours-without) / max(leastLonger, theirs-without), a && b && c
}

// compareDeadline is for one comparison, beside a client that writes.
const compareDeadline = 10 * time.Minute

// comparison is a way to compare all rows of both replicas with the primary's.
type comparison struct {
	scanFigures
	name    string
	account string // as which it enters the primary
	run     func(context.Context) error
}

// scans measures how all rows of two replicas are compared with the primary's.
func (b *bench) scans(ctx context.Context) (*Result, error) {
	if err := mayChecksum(b.Engine); err != nil {
		return nil, err
	}
	b.figures = declaredScan(b.Engine)
	b.PoolMB = max(b.PoolMB, b.DataMB/4*5) // all rows are in memory
	b.result.PoolMB = b.PoolMB
	if err := b.withLab(ctx, b.DataMB, b.scansIn); err != nil {
		return nil, err
	}
	return b.judged(scanGoals), nil
}

func (b *bench) scansIn(ctx context.Context, s *site) error {
	ways := []comparison{{byScan, "resilver scan", sidecarAccount, s.scan}}
	if b.Engine == lab.MariaDB {
		tool, err := s.checksumTool(ctx)
		if err != nil {
			return err
		}
		ways = append(ways, tool)
	}
	var idle, busy []measure
	clients := []measure{s.commitsBeside(comparison{scanFigures: noScan, name: "no comparison"})}
	for _, way := range ways {
		if err := s.take(ctx, s.longestStatement(way)); err != nil {
			return err
		}
		idle, clients, busy = append(idle, s.compares(way)), append(clients, s.commitsBeside(way)), append(busy, s.comparesBusy(way))
	}
	if err := s.rounds(ctx, "idle", idle); err != nil {
		return err
	}
	if err := s.rounds(ctx, "beside a client", clients); err != nil {
		return err
	}
	return s.take(ctx, busy...) // no goal goes by it
}

// scan has both sidecars compare their servers' rows at the same time, as an operator would.
func (s *site) scan(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, compareDeadline)
	defer cancel()
	done := make(chan error, 2)
	for _, n := range []*lab.Node{s.replica, s.donor} {
		go func() {
			stdout, stderr, code, err := n.Resilver(ctx, "scan")
			if err == nil && code != 0 {
				err = fmt.Errorf("%s: resilver scan: exit %d: %s", n.Name, code, strings.TrimSpace(stdout+stderr))
			}
			done <- err
		}()
	}
	return errors.Join(<-done, <-done)
}

// compares notes how long a comparison takes, and what the primary does for it.
func (s *site) compares(way comparison) measure {
	return measure{way.name, func(ctx context.Context) error {
		before, err := s.workOfPrimary(ctx)
		if err != nil {
			return err
		}
		began := time.Now()
		if err := way.run(ctx); err != nil {
			return err
		}
		took := time.Since(began)
		after, err := s.workOfPrimary(ctx)
		if err != nil {
			return err
		}
		read, all := after.read-before.read, s.DataMB*lab.RowsPerMB
		if read < float64(all) {
			return fmt.Errorf("the primary has read %.0f rows of %d: they were not compared", read, all)
		}
		s.note(way.time, took.Seconds())
		s.note(way.read, read)
		s.note(way.sent, (after.sent-before.sent)/1e3)
		return nil
	}}
}

// work is how many rows a server has read since its start, and how many bytes it has sent.
type work struct{ read, sent float64 }

func (s *site) workOfPrimary(ctx context.Context) (w work, err error) {
	if w.read, err = s.status(ctx, s.primary, "Handler_read%"); err == nil {
		w.sent, err = s.status(ctx, s.primary, "Bytes_sent")
	}
	return w, err
}

// longestStatement has the primary log all statements of one comparison, the second: the first
// finds no page in memory.
func (s *site) longestStatement(way comparison) measure {
	return measure{"statements of " + way.name, func(ctx context.Context) error {
		err := inTurn(ctx, way.run,
			s.tells("TRUNCATE mysql.slow_log", "SET GLOBAL log_output='TABLE'", "SET GLOBAL long_query_time=0", "SET GLOBAL slow_query_log=ON"),
			s.endSessions, way.run, s.tells("SET GLOBAL slow_query_log=OFF", "SET GLOBAL long_query_time=10"))
		if err != nil {
			return err
		}
		text, err := s.primary.Value(ctx, "SELECT MAX(query_time) FROM mysql.slow_log WHERE user_host LIKE ?", way.account+"[%")
		if err != nil {
			return err
		}
		longest, err := time.Parse(time.TimeOnly, text)
		if err != nil {
			return fmt.Errorf("read the longest statement: %w", err)
		}
		s.note(way.longest, float64(longest.Sub(longest.Truncate(24*time.Hour)))/float64(time.Millisecond))
		return nil
	}}
}

// endSessions has the primary's sidecar open new ones: what is logged of a session is settled
// when it begins.
func (s *site) endSessions(ctx context.Context) error {
	sessions, err := s.primary.Rows(ctx, "SHOW PROCESSLIST")
	if err != nil {
		return err
	}
	for _, session := range sessions {
		if session["User"] != sidecarAccount {
			continue
		}
		if err := s.primary.SQL(ctx, "KILL "+session["Id"]); err != nil && !strings.Contains(err.Error(), "Unknown thread") {
			return err
		}
	}
	return s.c.WaitAgreed(ctx, bootDeadline)
}
