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

// scanToolFigures are the figures of one scanTool.
type scanToolFigures struct {
	duration         Figure
	durationLoaded   Figure
	rowsRead         Figure
	rowsReadLoaded   Figure
	dataSent         Figure
	slowestStatement Figure
	commitLatency    Figure
}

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

func scanFigures(opts *Options) (figs figures) {
	tools := []scanToolFigures{resilverScan}
	if opts.Engine == lab.MariaDB {
		tools = append(tools, perconaScan)
	}

	for _, tool := range tools {
		figs.declare("Full scan of both replicas", tool.duration, tool.durationLoaded, tool.rowsRead,
			tool.rowsReadLoaded, tool.dataSent, tool.slowestStatement)
	}
	for _, tool := range append([]scanToolFigures{noScan}, tools...) {
		figs.declare("Client commit latency, 99th percentile", tool.commitLatency)
	}
	return figs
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

// scanGoals compares `resilver scan` with pt-table-checksum, which is measured only on MariaDB.
func scanGoals(*Options) []goal {
	return []goal{
		ratioAtMost("full scan of both replicas, relative to "+checksumProgram,
			resilverScan.duration, perconaScan.duration, 1).onlyOn(lab.MariaDB),
		{
			text:   "added commit latency, relative to " + checksumProgram,
			engine: lab.MariaDB,
			value:  addedLatencyRatio,
			limit:  0.5,
			unit:   unitRatio,
		},
		ratioAtMost("full scan while a client writes, relative to "+checksumProgram,
			resilverScan.durationLoaded, perconaScan.durationLoaded, 1).onlyOn(lab.MariaDB),
	}
}

// latencyNoiseMillis is how much the commit latency varies between rounds. A smaller increase is only noise.
const latencyNoiseMillis = 2

// addedLatencyRatio divides the commit latency that `resilver scan` adds by the latency that pt-table-checksum adds.
// The divisor is at least latencyNoiseMillis.
func addedLatencyRatio(figs figures) (ratio float64, measured bool) {
	baseline, hasBaseline := figs.medianOf(noScan.commitLatency.Name)
	withResilver, hasResilver := figs.medianOf(resilverScan.commitLatency.Name)
	withPercona, hasPercona := figs.medianOf(perconaScan.commitLatency.Name)

	addedByResilver := max(0, withResilver-baseline)
	addedByPercona := max(latencyNoiseMillis, withPercona-baseline)
	return addedByResilver / addedByPercona, hasBaseline && hasResilver && hasPercona
}

// scanTimeout limits one scan, including a scan under load.
const scanTimeout = 10 * time.Minute

// scanTool is a program that compares all rows of both replicas with those of the primary.
type scanTool struct {
	scanToolFigures
	name    string
	account string // the database account that it uses on the primary
	run     action // runs one scan; nil for the baseline without a scan
}

// runScanPart measures full checksum scans of two replicas.
func (b *bench) runScanPart(ctx context.Context) error {
	if err := checkChecksumToolInstalled(b.Engine); err != nil {
		return err
	}
	b.PoolMB = max(b.PoolMB, b.DataMB/4*5) // large enough to cache all rows
	return b.withLab(ctx, b.DataMB, (*testbed).measureScans)
}

// measureScans measures each scan tool on an idle cluster and under load, and its effect on commit latency.
func (tb *testbed) measureScans(ctx context.Context) error {
	tools := []scanTool{{
		scanToolFigures: resilverScan,
		name:            "resilver scan",
		account:         sidecarAccount,
		run:             tb.runResilverScan,
	}}
	if tb.Engine == lab.MariaDB {
		checksumTool, err := tb.prepareChecksumTool(ctx)
		if err != nil {
			return err
		}
		tools = append(tools, checksumTool)
	}

	var idle, loaded []measurement
	latency := []measurement{tb.commitLatencyDuringScans(scanTool{scanToolFigures: noScan, name: "no scan"})}
	for _, tool := range tools {
		if err := tb.runOnce(ctx, tb.slowestScanStatement(tool)); err != nil {
			return err
		}
		idle = append(idle, tb.idleScan(tool))
		latency = append(latency, tb.commitLatencyDuringScans(tool))
		loaded = append(loaded, tb.scanUnderLoad(tool))
	}

	if err := tb.runRounds(ctx, "idle", idle...); err != nil {
		return err
	}
	if err := tb.runRounds(ctx, "commit latency", latency...); err != nil {
		return err
	}
	return tb.runRounds(ctx, "while a client writes", loaded...)
}

func (tb *testbed) runResilverScan(ctx context.Context) error {
	_, err := tb.scanReplicas(ctx)
	return err
}

// scanReplicas runs `resilver scan` on both replicas at the same time.
func (tb *testbed) scanReplicas(ctx context.Context) ([]model.ScanStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()

	replicas := []*lab.Node{tb.replica, tb.donor}
	results := make([]model.ScanStatus, len(replicas))
	var group errgroup.Group
	for i, node := range replicas {
		group.Go(func() error { return node.RunResilverJSON(ctx, &results[i], "scan") })
	}
	return results, group.Wait()
}

// idleScan measures the duration of a scan on an idle cluster, and the work that it causes on the primary.
func (tb *testbed) idleScan(tool scanTool) measurement {
	return tb.newMeasurement(tool.name, func(ctx context.Context) error {
		before, err := tb.readPrimaryCounters(ctx)
		if err != nil {
			return err
		}
		elapsed, err := timeActions(ctx, tool.run)
		if err != nil {
			return err
		}
		after, err := tb.readPrimaryCounters(ctx)
		if err != nil {
			return err
		}

		rowsRead := after.rowsRead - before.rowsRead
		totalRows := tb.DataMB * lab.RowsPerMB
		if rowsRead < float64(totalRows) {
			return fmt.Errorf("incomplete scan: the primary read only %.0f of %d rows", rowsRead, totalRows)
		}

		tb.recordDuration(tool.duration, elapsed)
		tb.recordValue(tool.rowsRead, rowsRead)
		tb.recordValue(tool.dataSent, (after.bytesSent-before.bytesSent)/1e3)
		return nil
	})
}

// serverCounters are totals since the start of a server.
type serverCounters struct {
	rowsRead  float64
	bytesSent float64
}

func (tb *testbed) readPrimaryCounters(ctx context.Context) (serverCounters, error) {
	rowsRead, err := tb.sumStatusVariables(ctx, tb.primary, "Handler_read%")
	if err != nil {
		return serverCounters{}, err
	}
	bytesSent, err := tb.sumStatusVariables(ctx, tb.primary, "Bytes_sent")
	if err != nil {
		return serverCounters{}, err
	}
	return serverCounters{rowsRead: rowsRead, bytesSent: bytesSent}, nil
}

// slowestScanStatement finds a scan's slowest statement in the primary's slow query log. It scans twice and logs only
// the second scan, because the first one runs with a cold buffer pool.
func (tb *testbed) slowestScanStatement(tool scanTool) measurement {
	return tb.newMeasurement("statements of "+tool.name, func(ctx context.Context) error {
		startLogging := tb.sqlOnPrimary("TRUNCATE mysql.slow_log", "SET GLOBAL log_output='TABLE'",
			"SET GLOBAL long_query_time=0", "SET GLOBAL slow_query_log=ON")
		stopLogging := tb.sqlOnPrimary("SET GLOBAL slow_query_log=OFF", "SET GLOBAL long_query_time=10")
		if err := runInOrder(ctx, tool.run, startLogging, tb.killSidecarSessions, tool.run, stopLogging); err != nil {
			return err
		}

		const query = "SELECT MAX(query_time) FROM mysql.slow_log WHERE user_host LIKE ?"
		text, err := tb.primary.QueryValue(ctx, query, tool.account+"[%")
		if err != nil {
			return err
		}

		// query_time has the type TIME, so the duration looks like a time of day.
		timeOfDay, err := time.Parse(time.TimeOnly, text)
		if err != nil {
			return fmt.Errorf("read the longest statement: %w", err)
		}
		midnight := timeOfDay.Truncate(24 * time.Hour)
		tb.recordDuration(tool.slowestStatement, timeOfDay.Sub(midnight))
		return nil
	})
}

// killSidecarSessions forces the primary's sidecar to reconnect. A session keeps the slow query log settings that were
// in effect when it connected.
func (tb *testbed) killSidecarSessions(ctx context.Context) error {
	sessions, err := tb.primary.QueryRows(ctx, "SHOW PROCESSLIST")
	if err != nil {
		return err
	}

	for _, session := range sessions {
		if session["User"] != sidecarAccount {
			continue
		}
		err := tb.primary.ExecSQL(ctx, "KILL "+session["Id"])
		if err != nil && !strings.Contains(err.Error(), "Unknown thread") {
			return err
		}
	}
	return tb.cluster.WaitAllHealthy(ctx, bootTimeout)
}

// checksumProgram is the usual tool for comparing all rows without resilver. Debian's version works only with MariaDB,
// because it needs statements that MySQL 9 lacks.
const checksumProgram = "pt-table-checksum"

// checkChecksumToolInstalled returns an error with installation advice if the engine's benchmark needs
// pt-table-checksum and it is missing.
func checkChecksumToolInstalled(engine string) error {
	if _, err := exec.LookPath(checksumProgram); err != nil && engine == lab.MariaDB {
		return errors.New("the scan benchmark needs " + checksumProgram + ", which is not installed; run as root: apt-get install percona-toolkit")
	}
	return nil
}

// prepareChecksumTool creates the table in which pt-table-checksum looks up the replicas, and returns the tool. Like
// the lab, the tool connects to all servers through their Unix sockets.
func (tb *testbed) prepareChecksumTool(ctx context.Context) (scanTool, error) {
	currentUser, err := user.Current()
	if err != nil {
		return scanTool{}, fmt.Errorf("look up the current user: %w", err)
	}
	dsn := func(node *lab.Node) string { return fmt.Sprintf("S=%s,u=%s", node.Socket, currentUser.Username) }

	err = tb.primary.ExecSQL(ctx, "CREATE DATABASE percona",
		"CREATE TABLE percona.dsns (id INT NOT NULL PRIMARY KEY AUTO_INCREMENT, parent_id INT, dsn VARCHAR(255) NOT NULL)",
		fmt.Sprintf("INSERT INTO percona.dsns (dsn) VALUES ('%s'), ('%s')", dsn(tb.replica), dsn(tb.donor)))
	if err != nil {
		return scanTool{}, err
	}

	run := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, scanTimeout)
		defer cancel()

		cmd := exec.CommandContext(ctx, checksumProgram, "--databases=lab", "--no-version-check", "--no-check-binlog-format",
			"--recursion-method=dsn="+dsn(tb.primary)+",D=percona,t=dsns", dsn(tb.primary))
		cmd.Env = append(os.Environ(), "HOME="+tb.workDir) // hides the user's option files
		return runCommand(cmd, checksumProgram)
	}
	return scanTool{
		scanToolFigures: perconaScan,
		name:            checksumProgram,
		account:         currentUser.Username,
		run:             run,
	}, nil
}

const (
	// commitSampleDuration is how long a client's commits are timed during scans.
	commitSampleDuration = 12 * time.Second
	// minCommitSamples ensures that the slowest 1% of the commits is more than a single commit.
	minCommitSamples = 200
)

// commitLatencyDuringScans measures the 99th percentile of a client's commit latency while the tool scans repeatedly.
// The client stops after commitSampleDuration, and the last scan then finishes without it.
func (tb *testbed) commitLatencyDuringScans(tool scanTool) measurement {
	return tb.newMeasurement("commit latency with "+tool.name, func(ctx context.Context) error {
		scansDone := make(chan error, 1)
		commits, err := tb.timeCommits(ctx, tb.insertOrUpdateStatement, func(ctx context.Context) error {
			deadline := time.Now().Add(commitSampleDuration)
			go func() { scansDone <- tool.scanUntil(ctx, deadline) }()
			return lab.Sleep(ctx, commitSampleDuration)
		})
		if err := errors.Join(err, <-scansDone); err != nil {
			return err
		}

		if len(commits) < minCommitSamples {
			return fmt.Errorf("%d commits in %s are too few for a 99th percentile", len(commits), commitSampleDuration)
		}
		tb.recordDuration(tool.commitLatency, p99Latency(commits))
		return nil
	})
}

// scanUntil starts one scan after another until deadline. It does not interrupt the last one.
func (tool scanTool) scanUntil(ctx context.Context, deadline time.Time) error {
	if tool.run == nil {
		return nil // this is the baseline without a scan
	}

	for time.Now().Before(deadline) {
		if err := tool.run(ctx); err != nil {
			return err
		}
	}
	return nil
}

// scanUnderLoad measures a scan while a client updates rows throughout the table.
func (tb *testbed) scanUnderLoad(tool scanTool) measurement {
	return tb.newMeasurement(tool.name+", while a client writes", func(ctx context.Context) error {
		before, err := tb.readPrimaryCounters(ctx)
		if err != nil {
			return err
		}

		timedScan := tb.timedAction(tool.durationLoaded, tool.run)
		if _, err := tb.timeCommits(ctx, tb.insertOrUpdateStatement, timedScan); err != nil {
			return err
		}

		after, err := tb.readPrimaryCounters(ctx)
		if err != nil {
			return err
		}
		tb.recordValue(tool.rowsReadLoaded, after.rowsRead-before.rowsRead)
		return nil
	})
}

// insertOrUpdateStatement returns a client's write number seq. The writes alternate between an insert into a small
// table and an update of one row of the large table.
func (tb *testbed) insertOrUpdateStatement(seq int) string {
	if seq%2 == 0 {
		return insertRowStatement(seq)
	}
	// Multiplying by a large prime puts consecutive updates far apart.
	return fmt.Sprintf("%s WHERE id = %d", updateBulkRows, 1+seq*7919%(tb.DataMB*lab.RowsPerMB))
}

// p99Latency returns the 99th percentile (nearest rank) of the commits' latency. commits must not be empty.
func p99Latency(commits ledger.Commits) time.Duration {
	var latencies []time.Duration
	for _, commit := range commits {
		latencies = append(latencies, commit.Latency())
	}
	slices.Sort(latencies)

	rank := (len(latencies)*99 + 99) / 100 // rounded up
	return latencies[rank-1]
}
