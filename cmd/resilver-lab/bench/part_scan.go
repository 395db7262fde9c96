package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
	"resilver/watchdog/model"
)

// wayFigures are those of one way to compare all rows.
type wayFigures struct{ time, busy, read, readBusy, sent, longest, commit Figure }

func wayFiguresOf(name, text string) wayFigures {
	return wayFigures{
		time:     Figure{Name: name + ".time", Text: text, Unit: seconds},
		busy:     Figure{Name: name + ".busy", Text: text + ", while a client writes", Unit: seconds},
		read:     Figure{Name: name + ".read", Text: text + ": rows read on the primary", Unit: rows},
		readBusy: Figure{Name: name + ".read.busy", Text: text + ": rows read on the primary while a client writes", Unit: rows},
		sent:     Figure{Name: name + ".sent", Text: text + ": data sent by the primary", Unit: kilobytes},
		longest:  Figure{Name: name + ".longest", Text: text + ": slowest statement on the primary", Unit: milliseconds},
		commit:   Figure{Name: name + ".commit", Text: text, Unit: milliseconds},
	}
}

var (
	byScan = wayFiguresOf("scan", "resilver scan")
	byTool = wayFiguresOf("checksum", checksumProgram)
	noScan = wayFiguresOf("none", "no scan")
)

// scanFigures are in the order in which they are printed.
func scanFigures(o *Options) (fs figures) {
	ways := []wayFigures{byScan, byTool}
	if o.Engine != lab.MariaDB {
		ways = ways[:1]
	}
	for _, w := range ways {
		fs.declare("Full scan of both replicas", w.time, w.busy, w.read, w.readBusy, w.sent, w.longest)
	}
	for _, w := range append([]wayFigures{noScan}, ways...) {
		fs.declare("Client commit latency, 99th percentile", w.commit)
	}
	return fs
}

func scanLines(*Options) []line {
	return []line{
		{"Duration, idle: `resilver scan`", byScan.time},
		{"Duration, idle: `pt-table-checksum`", byTool.time},
		{"Duration while a client writes: `resilver scan`", byScan.busy},
		{"Duration while a client writes: `pt-table-checksum`", byTool.busy},
		{"Slowest statement on the primary: `resilver scan`", byScan.longest},
		{"Slowest statement on the primary: `pt-table-checksum`", byTool.longest},
		{"Commit latency, 99th percentile: `resilver scan`", byScan.commit},
		{"Commit latency, 99th percentile: `pt-table-checksum`", byTool.commit},
		{"Commit latency, 99th percentile: no scan", noScan.commit},
	}
}

// scanGoals are the project's for comparisons of all rows.
func scanGoals(*Options) []goal {
	return []goal{
		{"full scan of both replicas, relative to " + checksumProgram, []string{lab.MariaDB}, ratio(byScan.time, byTool.time), 1, false, times},
		{"added commit latency, relative to " + checksumProgram, []string{lab.MariaDB}, longerCommits, 0.5, false, times},
		{"full scan while a client writes, relative to " + checksumProgram, []string{lab.MariaDB}, ratio(byScan.busy, byTool.busy), 1, false, times},
	}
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
	wayFigures
	name    string
	account string // as which it enters the primary
	run     action
}

// scans measures how all rows of two replicas are compared with the primary's.
func (b *bench) scans(ctx context.Context) error {
	if err := mayChecksum(b.Engine); err != nil {
		return err
	}
	b.PoolMB = max(b.PoolMB, b.DataMB/4*5) // all rows are in memory
	return b.withLab(ctx, b.DataMB, (*site).comparisons)
}

func (s *site) comparisons(ctx context.Context) error {
	ways := []comparison{{byScan, "resilver scan", sidecarAccount, s.scan}}
	if s.Engine == lab.MariaDB {
		tool, err := s.checksumTool(ctx)
		if err != nil {
			return err
		}
		ways = append(ways, tool)
	}
	var idle, busy []measure
	clients := []measure{s.commitsBeside(comparison{wayFigures: noScan, name: "no scan"})}
	for _, way := range ways {
		if err := s.once(ctx, s.longestStatement(way)); err != nil {
			return err
		}
		idle, clients, busy = append(idle, s.compares(way)), append(clients, s.commitsBeside(way)), append(busy, s.comparesBusy(way))
	}
	if err := s.rounds(ctx, "idle", idle...); err != nil {
		return err
	}
	if err := s.rounds(ctx, "commit latency", clients...); err != nil {
		return err
	}
	return s.rounds(ctx, "while a client writes", busy...)
}

// scan runs `resilver scan` on both replicas at the same time.
func (s *site) scan(ctx context.Context) error {
	_, err := s.scanReplicas(ctx)
	return err
}

func (s *site) scanReplicas(ctx context.Context) ([]model.ScanStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, compareDeadline)
	defer cancel()
	replicas := []*lab.Node{s.replica, s.donor}
	results := make([]model.ScanStatus, len(replicas))
	var group errgroup.Group
	for i, n := range replicas {
		group.Go(func() error { return n.Ask(ctx, &results[i], "scan") })
	}
	return results, group.Wait()
}

// compares notes how long a comparison takes, and what the primary does for it.
func (s *site) compares(way comparison) measure {
	return measure{s, way.name, func(ctx context.Context) error {
		before, err := s.workOfPrimary(ctx)
		if err != nil {
			return err
		}
		took, err := timed(ctx, way.run)
		if err != nil {
			return err
		}
		after, err := s.workOfPrimary(ctx)
		if err != nil {
			return err
		}
		read, all := after.read-before.read, s.DataMB*lab.RowsPerMB
		if read < float64(all) {
			return fmt.Errorf("incomplete scan: the primary read only %.0f of %d rows", read, all)
		}
		s.noteTime(way.time, took)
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
	return measure{s, "statements of " + way.name, func(ctx context.Context) error {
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
		s.noteTime(way.longest, longest.Sub(longest.Truncate(24*time.Hour)))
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

// checksumProgram is what all rows are compared by where there is no resilver. Debian's release
// of it is for MariaDB alone: MySQL 9 lacks statements that it needs.
const checksumProgram = "pt-table-checksum"

// mayChecksum says what to install where the program is missing.
func mayChecksum(engine string) error {
	if _, err := exec.LookPath(checksumProgram); err != nil && engine == lab.MariaDB {
		return errors.New("the scan benchmark needs " + checksumProgram + ", which is not installed; run as root: apt-get install percona-toolkit")
	}
	return nil
}

// checksumTool prepares the program, which finds the replicas in a table. It enters all servers
// by their sockets, as the lab itself does.
func (s *site) checksumTool(ctx context.Context) (comparison, error) {
	me, err := user.Current()
	if err != nil {
		return comparison{}, fmt.Errorf("look up the current user: %w", err)
	}
	dsn := func(n *lab.Node) string { return fmt.Sprintf("S=%s,u=%s", n.Socket, me.Username) }
	err = s.primary.SQL(ctx, "CREATE DATABASE percona",
		"CREATE TABLE percona.dsns (id INT NOT NULL PRIMARY KEY AUTO_INCREMENT, parent_id INT, dsn VARCHAR(255) NOT NULL)",
		fmt.Sprintf("INSERT INTO percona.dsns (dsn) VALUES ('%s'), ('%s')", dsn(s.replica), dsn(s.donor)))
	return comparison{byTool, checksumProgram, me.Username, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, compareDeadline)
		defer cancel()
		cmd := exec.CommandContext(ctx, checksumProgram, "--databases=lab", "--no-version-check", "--no-check-binlog-format",
			"--recursion-method=dsn="+dsn(s.primary)+",D=percona,t=dsns", dsn(s.primary))
		cmd.Env = append(os.Environ(), "HOME="+s.area) // without the user's option files
		return runs(cmd, checksumProgram)
	}}, err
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
	return measure{s, "commit latency with " + way.name, func(ctx context.Context) error {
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
			return fmt.Errorf("%d commits in %s are too few for a 99th percentile", len(commits), besideLength)
		}
		s.noteTime(way.commit, slowest(commits))
		return nil
	}}
}

// comparesBusy measures a comparison while a client changes rows all over the table.
func (s *site) comparesBusy(way comparison) measure {
	return measure{s, way.name + ", while a client writes", func(ctx context.Context) error {
		before, err := s.workOfPrimary(ctx)
		if err != nil {
			return err
		}
		if _, err := s.timeCommits(ctx, s.addOrChange, s.timing(way.busy, way.run)); err != nil {
			return err
		}
		after, err := s.workOfPrimary(ctx)
		if err == nil {
			s.note(way.readBusy, after.read-before.read)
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
func slowest(commits ledger.Commits) time.Duration {
	var took []time.Duration
	for _, c := range commits {
		took = append(took, c.Latency())
	}
	slices.Sort(took)
	return took[(len(took)*99+99)/100-1]
}
