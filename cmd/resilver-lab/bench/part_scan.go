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

// scanToolFigures are those of one way to compare all rows.
type scanToolFigures struct{ duration, durationLoaded, rowsRead, rowsReadLoaded, dataSent, slowestStatement, commitLatency Figure }

func newScanToolFigures(name, text string) scanToolFigures {
	return scanToolFigures{
		duration:         Figure{Name: name + ".time", Text: text, Unit: unitSeconds},
		durationLoaded:   Figure{Name: name + ".busy", Text: text + ", while a client writes", Unit: unitSeconds},
		rowsRead:         Figure{Name: name + ".read", Text: text + ": rows read on the primary", Unit: unitRows},
		rowsReadLoaded:   Figure{Name: name + ".read.busy", Text: text + ": rows read on the primary while a client writes", Unit: unitRows},
		dataSent:         Figure{Name: name + ".sent", Text: text + ": data sent by the primary", Unit: unitKilobytes},
		slowestStatement: Figure{Name: name + ".longest", Text: text + ": slowest statement on the primary", Unit: unitMilliseconds},
		commitLatency:    Figure{Name: name + ".commit", Text: text, Unit: unitMilliseconds},
	}
}

var (
	resilverScan = newScanToolFigures("scan", "resilver scan")
	perconaScan  = newScanToolFigures("checksum", checksumProgram)
	noScan       = newScanToolFigures("none", "no scan")
)

// scanFigures are in the order in which they are printed.
func scanFigures(o *Options) (fs figures) {
	ways := []scanToolFigures{resilverScan, perconaScan}
	if o.Engine != lab.MariaDB {
		ways = ways[:1]
	}
	for _, w := range ways {
		fs.declare("Full scan of both replicas", w.duration, w.durationLoaded, w.rowsRead, w.rowsReadLoaded, w.dataSent, w.slowestStatement)
	}
	for _, w := range append([]scanToolFigures{noScan}, ways...) {
		fs.declare("Client commit latency, 99th percentile", w.commitLatency)
	}
	return fs
}

func scanPageRows(*Options) []pageRow {
	return []pageRow{
		{"Duration, idle: `resilver scan`", resilverScan.duration},
		{"Duration, idle: `pt-table-checksum`", perconaScan.duration},
		{"Duration while a client writes: `resilver scan`", resilverScan.durationLoaded},
		{"Duration while a client writes: `pt-table-checksum`", perconaScan.durationLoaded},
		{"Slowest statement on the primary: `resilver scan`", resilverScan.slowestStatement},
		{"Slowest statement on the primary: `pt-table-checksum`", perconaScan.slowestStatement},
		{"Commit latency, 99th percentile: `resilver scan`", resilverScan.commitLatency},
		{"Commit latency, 99th percentile: `pt-table-checksum`", perconaScan.commitLatency},
		{"Commit latency, 99th percentile: no scan", noScan.commitLatency},
	}
}

// scanGoals are the project's for comparisons of all rows.
func scanGoals(*Options) []goal {
	return []goal{
		{"full scan of both replicas, relative to " + checksumProgram, []string{lab.MariaDB}, medianRatio(resilverScan.duration, perconaScan.duration), 1, false, unitRatio},
		{"added commit latency, relative to " + checksumProgram, []string{lab.MariaDB}, addedLatencyRatio, 0.5, false, unitRatio},
		{"full scan while a client writes, relative to " + checksumProgram, []string{lab.MariaDB}, medianRatio(resilverScan.durationLoaded, perconaScan.durationLoaded), 1, false, unitRatio},
	}
}

// latencyNoiseMillis is what commits take longer beside pt-table-checksum, at least, in milliseconds:
// less is as much as they differ by from one round to the next.
const latencyNoiseMillis = 2

// addedLatencyRatio is how much longer commits take beside resilver scan than without, in parts of
// what they take longer beside the other.
func addedLatencyRatio(fs figures) (float64, bool) {
	without, a := fs.medianOf(noScan.commitLatency.Name)
	ours, b := fs.medianOf(resilverScan.commitLatency.Name)
	theirs, c := fs.medianOf(perconaScan.commitLatency.Name)
	return max(0, ours-without) / max(latencyNoiseMillis, theirs-without), a && b && c
}

// scanTimeout is for one comparison, beside a client that writes.
const scanTimeout = 10 * time.Minute

// scanTool is a way to compare all rows of both replicas with the primary's.
type scanTool struct {
	scanToolFigures
	name    string
	account string // as which it enters the primary
	run     action
}

// runScanPart measures how all rows of two replicas are compared with the primary's.
func (b *bench) runScanPart(ctx context.Context) error {
	if err := checkChecksumToolInstalled(b.Engine); err != nil {
		return err
	}
	b.PoolMB = max(b.PoolMB, b.DataMB/4*5) // all rows are in memory
	return b.withLab(ctx, b.DataMB, (*testbed).measureScans)
}

func (s *testbed) measureScans(ctx context.Context) error {
	ways := []scanTool{{resilverScan, "resilver scan", sidecarAccount, s.runResilverScan}}
	if s.Engine == lab.MariaDB {
		tool, err := s.prepareChecksumTool(ctx)
		if err != nil {
			return err
		}
		ways = append(ways, tool)
	}
	var idle, busy []measurement
	clients := []measurement{s.commitLatencyDuringScans(scanTool{scanToolFigures: noScan, name: "no scan"})}
	for _, way := range ways {
		if err := s.runOnce(ctx, s.slowestScanStatement(way)); err != nil {
			return err
		}
		idle, clients, busy = append(idle, s.idleScan(way)), append(clients, s.commitLatencyDuringScans(way)), append(busy, s.scanUnderLoad(way))
	}
	if err := s.runRounds(ctx, "idle", idle...); err != nil {
		return err
	}
	if err := s.runRounds(ctx, "commit latency", clients...); err != nil {
		return err
	}
	return s.runRounds(ctx, "while a client writes", busy...)
}

// runResilverScan runs `resilver scan` on both replicas at the same time.
func (s *testbed) runResilverScan(ctx context.Context) error {
	_, err := s.scanReplicas(ctx)
	return err
}

func (s *testbed) scanReplicas(ctx context.Context) ([]model.ScanStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	replicas := []*lab.Node{s.replica, s.donor}
	results := make([]model.ScanStatus, len(replicas))
	var group errgroup.Group
	for i, n := range replicas {
		group.Go(func() error { return n.Ask(ctx, &results[i], "scan") })
	}
	return results, group.Wait()
}

// idleScan notes how long a comparison takes, and what the primary does for it.
func (s *testbed) idleScan(way scanTool) measurement {
	return measurement{s, way.name, func(ctx context.Context) error {
		before, err := s.readPrimaryCounters(ctx)
		if err != nil {
			return err
		}
		took, err := timeActions(ctx, way.run)
		if err != nil {
			return err
		}
		after, err := s.readPrimaryCounters(ctx)
		if err != nil {
			return err
		}
		read, all := after.rowsRead-before.rowsRead, s.DataMB*lab.RowsPerMB
		if read < float64(all) {
			return fmt.Errorf("incomplete scan: the primary read only %.0f of %d rows", read, all)
		}
		s.recordDuration(way.duration, took)
		s.recordValue(way.rowsRead, read)
		s.recordValue(way.dataSent, (after.bytesSent-before.bytesSent)/1e3)
		return nil
	}}
}

// serverCounters is how many rows a server has read since its start, and how many bytes it has sent.
type serverCounters struct{ rowsRead, bytesSent float64 }

func (s *testbed) readPrimaryCounters(ctx context.Context) (w serverCounters, err error) {
	if w.rowsRead, err = s.sumStatusVariables(ctx, s.primary, "Handler_read%"); err == nil {
		w.bytesSent, err = s.sumStatusVariables(ctx, s.primary, "Bytes_sent")
	}
	return w, err
}

// slowestScanStatement has the primary log all statements of one comparison, the second: the first
// finds no page in memory.
func (s *testbed) slowestScanStatement(way scanTool) measurement {
	return measurement{s, "statements of " + way.name, func(ctx context.Context) error {
		err := runInOrder(ctx, way.run,
			s.sqlOnPrimary("TRUNCATE mysql.slow_log", "SET GLOBAL log_output='TABLE'", "SET GLOBAL long_query_time=0", "SET GLOBAL slow_query_log=ON"),
			s.killSidecarSessions, way.run, s.sqlOnPrimary("SET GLOBAL slow_query_log=OFF", "SET GLOBAL long_query_time=10"))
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
		s.recordDuration(way.slowestStatement, longest.Sub(longest.Truncate(24*time.Hour)))
		return nil
	}}
}

// killSidecarSessions has the primary's sidecar open new ones: what is logged of a session is settled
// when it begins.
func (s *testbed) killSidecarSessions(ctx context.Context) error {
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
	return s.cluster.WaitAgreed(ctx, bootTimeout)
}

// checksumProgram is what all rows are compared by where there is no resilver. Debian's release
// of it is for MariaDB alone: MySQL 9 lacks statements that it needs.
const checksumProgram = "pt-table-checksum"

// checkChecksumToolInstalled says what to install where the program is missing.
func checkChecksumToolInstalled(engine string) error {
	if _, err := exec.LookPath(checksumProgram); err != nil && engine == lab.MariaDB {
		return errors.New("the scan benchmark needs " + checksumProgram + ", which is not installed; run as root: apt-get install percona-toolkit")
	}
	return nil
}

// prepareChecksumTool prepares the program, which finds the replicas in a table. It enters all servers
// by their sockets, as the lab itself does.
func (s *testbed) prepareChecksumTool(ctx context.Context) (scanTool, error) {
	me, err := user.Current()
	if err != nil {
		return scanTool{}, fmt.Errorf("look up the current user: %w", err)
	}
	dsn := func(n *lab.Node) string { return fmt.Sprintf("S=%s,u=%s", n.Socket, me.Username) }
	err = s.primary.SQL(ctx, "CREATE DATABASE percona",
		"CREATE TABLE percona.dsns (id INT NOT NULL PRIMARY KEY AUTO_INCREMENT, parent_id INT, dsn VARCHAR(255) NOT NULL)",
		fmt.Sprintf("INSERT INTO percona.dsns (dsn) VALUES ('%s'), ('%s')", dsn(s.replica), dsn(s.donor)))
	return scanTool{perconaScan, checksumProgram, me.Username, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, scanTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, checksumProgram, "--databases=lab", "--no-version-check", "--no-check-binlog-format",
			"--recursion-method=dsn="+dsn(s.primary)+",D=percona,t=dsns", dsn(s.primary))
		cmd.Env = append(os.Environ(), "HOME="+s.workDir) // without the user's option files
		return runCommand(cmd, checksumProgram)
	}}, err
}

// commitSampleDuration is how long a client writes beside comparisons, and minCommitSamples how many
// commits have a slowest hundredth that is more than one of them.
const (
	commitSampleDuration = 12 * time.Second
	minCommitSamples     = 200
)

// commitLatencyDuringScans times a client's commits beside comparisons, one after the other. The last of
// them ends without the client.
func (s *testbed) commitLatencyDuringScans(way scanTool) measurement {
	return measurement{s, "commit latency with " + way.name, func(ctx context.Context) error {
		compared := make(chan error, 1)
		commits, err := s.timeCommits(ctx, s.insertOrUpdateStatement, func(ctx context.Context) error {
			began := time.Now()
			go func() {
				var err error
				for way.run != nil && err == nil && time.Since(began) < commitSampleDuration {
					err = way.run(ctx)
				}
				compared <- err
			}()
			return lab.Pause(ctx, commitSampleDuration)
		})
		if err := errors.Join(err, <-compared); err != nil {
			return err
		}
		if len(commits) < minCommitSamples {
			return fmt.Errorf("%d commits in %s are too few for a 99th percentile", len(commits), commitSampleDuration)
		}
		s.recordDuration(way.commitLatency, p99Latency(commits))
		return nil
	}}
}

// scanUnderLoad measures a comparison while a client changes rows all over the table.
func (s *testbed) scanUnderLoad(way scanTool) measurement {
	return measurement{s, way.name + ", while a client writes", func(ctx context.Context) error {
		before, err := s.readPrimaryCounters(ctx)
		if err != nil {
			return err
		}
		if _, err := s.timeCommits(ctx, s.insertOrUpdateStatement, s.timedAction(way.durationLoaded, way.run)); err != nil {
			return err
		}
		after, err := s.readPrimaryCounters(ctx)
		if err == nil {
			s.recordValue(way.rowsReadLoaded, after.rowsRead-before.rowsRead)
		}
		return err
	}}
}

// insertOrUpdateStatement is by turns a new row in a small table, and a change of any row of the large one.
func (s *testbed) insertOrUpdateStatement(turn int) string {
	if turn%2 == 0 {
		return insertRowStatement(turn)
	}
	// A large prime's multiples visit the rows far apart from each other.
	return fmt.Sprintf("%s WHERE id = %d", updateBulkRows, 1+turn*7919%(s.DataMB*lab.RowsPerMB))
}

// p99Latency is the 99th percentile of how long commits took.
func p99Latency(commits ledger.Commits) time.Duration {
	var took []time.Duration
	for _, c := range commits {
		took = append(took, c.Latency())
	}
	slices.Sort(took)
	return took[(len(took)*99+99)/100-1]
}
