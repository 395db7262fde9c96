package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// Figures of a replay of the binary log archive.
var (
	replayResilver = Figure{Name: "replay.resilver", Text: "Restore: `resilver restore --time latest --to`", Unit: unitSeconds}
	replayTool     = Figure{Name: "replay.tool", Text: "Restore with `mysqlbinlog` and `mysql`", Unit: unitSeconds}
	replayPipeline = Figure{Name: "replay.pipeline", Text: "Of that, `mysqlbinlog` and `mysql` alone", Unit: unitSeconds}
	replaySpeedup  = Figure{Name: "replay.speedup", Text: "Speed of resilver relative to `mysqlbinlog` and `mysql`", Unit: unitRatio}

	replayFigureList = []Figure{replayResilver, replayTool, replayPipeline, replaySpeedup}
)

// Figures of the cost of archiving.
var (
	throughputArchiveOff = Figure{Name: "archiving.throughput.off", Text: "Throughput, archive off", Unit: unitCommitsPerSecond}
	throughputArchiveOn  = Figure{Name: "archiving.throughput.on", Text: "Throughput, archive on", Unit: unitCommitsPerSecond}
	throughputRatio      = Figure{Name: "archiving.ratio", Text: "Throughput, on relative to off", Unit: unitRatio}
	sidecarCPUArchiveOff = Figure{Name: "archiving.cpu.off", Text: "CPU of all sidecars, archive off", Unit: unitPercent}
	sidecarCPUArchiveOn  = Figure{Name: "archiving.cpu.on", Text: "CPU of all sidecars, archive on", Unit: unitPercent}
	archivedInWindow     = Figure{Name: "archiving.covered", Text: "Part of the window that was archived before its end", Unit: unitPercent}

	archivingFigureList = []Figure{
		throughputArchiveOff, throughputArchiveOn, throughputRatio, sidecarCPUArchiveOff, sidecarCPUArchiveOn, archivedInWindow,
	}
)

func archiveFigures(*Options) (figs figures) {
	figs.declare("Replay of the archive", replayFigureList...)
	figs.declare(fmt.Sprintf("Commits of %d clients", commitClients), archivingFigureList...)
	return figs
}

func archivePageRows(opts *Options) (rows []pageRow) {
	for _, figure := range archiveFigures(opts) {
		rows = append(rows, pageRow{figure.Text, figure})
	}
	return rows
}

func archiveGoals(*Options) []goal {
	return []goal{
		medianAtLeast("speed of a restore with replay, relative to mysqlbinlog and mysql", replaySpeedup, 3),
		medianAtLeast("throughput, archive on to off", throughputRatio, 0.97),
	}
}

const (
	// archiveInterval is the shortest that resilver allows. With the default, a window of a few seconds would rarely
	// contain any archiving.
	archiveInterval = time.Second
	// minArchiveWindow is the shortest window of which the larger part is archived before it ends.
	minArchiveWindow = 3 * archiveInterval
	// maxReplayRounds saves time. A replay takes much longer than a window of commits, and varies less.
	maxReplayRounds = 3
)

// runArchivePart measures the replay first, while the archive has only the transactions that were written for it.
func (b *bench) runArchivePart(ctx context.Context) error {
	if b.Transactions < 1 {
		return fmt.Errorf("transactions must be at least 1, got %d", b.Transactions)
	}
	if b.Soak < minArchiveWindow {
		return fmt.Errorf("soak must be at least %s, so that segments are archived during it, got %s", minArchiveWindow, b.Soak)
	}
	if _, err := exec.LookPath("zstd"); err != nil {
		return fmt.Errorf("the baseline needs zstd: install it with `make archivers`: %w", err)
	}

	b.result.DataMB, b.result.Transactions = b.SmallMB, b.Transactions
	return b.withLab(ctx, b.SmallMB, func(tb *testbed, ctx context.Context) error {
		// Only the primary's commits in the second half are measured. With an fsync for every transaction, most of the
		// run would be spent on waiting for the replicas.
		return runInOrder(ctx,
			setDurableCommits(false, tb.cluster.Nodes...), tb.createTransferTables, tb.startArchive, tb.compareReplays,
			setDurableCommits(true, tb.primary), tb.compareArchivingOnAndOff)
	})
}

// setDurableCommits returns an action that sets whether the nodes flush their logs to disk at every commit.
func setDurableCommits(durable bool, nodes ...*lab.Node) action {
	statement := "SET GLOBAL sync_binlog=0, GLOBAL innodb_flush_log_at_trx_commit=0"
	if durable {
		statement = "SET GLOBAL sync_binlog=1, GLOBAL innodb_flush_log_at_trx_commit=1"
	}
	return func(ctx context.Context) (err error) {
		for _, node := range nodes {
			err = errors.Join(err, node.ExecSQL(ctx, statement))
		}
		return err
	}
}

// startArchive gives all nodes a store, and turns the archive on. It returns when the resulting backup has ended.
func (tb *testbed) startArchive(ctx context.Context) error {
	tb.logf("turning the archive on, which takes a backup")
	if err := os.Mkdir(tb.storeDir(), 0o700); err != nil {
		return err
	}
	settings := map[string]string{
		"backup.store":            tb.storeDir(),
		"backup.archive_interval": archiveInterval.String(),
		"backup.schedule":         "0 0 29 2 *", // the archive requires a schedule, but no backup may run during a measurement
		"backup.test_schedule":    `""`,
	}
	for _, node := range tb.cluster.Nodes {
		if err := node.SetConfig(settings); err != nil {
			return err
		}
	}
	return tb.setArchiving(ctx, true)
}

// setArchiving sets backup.archive_binlogs on all nodes, and waits until the sidecars have no backlog. An archive that is
// turned on again first stores what was committed while it was off.
func (tb *testbed) setArchiving(ctx context.Context, on bool) error {
	if on == tb.archiving {
		return nil
	}
	tb.archiving = on
	for _, node := range tb.cluster.Nodes {
		if err := node.SetConfig(map[string]string{"backup.archive_binlogs": strconv.FormatBool(on)}); err != nil {
			return err
		}
		if err := node.Signal(lab.Sidecar, syscall.SIGHUP); err != nil {
			return err
		}
	}

	// The reload restarts the sidecars, which then elect a Raft leader.
	err := lab.Poll(ctx, bootTimeout, slowPollInterval, "the sidecars to reload", func(ctx context.Context) (bool, string) {
		status, err := tb.primary.Status(ctx)
		return err == nil && status.Quorum && (status.BinlogArchive != nil) == on, fmt.Sprint(status.BinlogArchive, err)
	})
	if err == nil && on {
		err = runInOrder(ctx, tb.waitUntilArchived, tb.waitUntilNoBackupRuns)
	}
	if err != nil {
		return err
	}
	return tb.waitUntilSettled(ctx)
}

// waitUntilArchived waits until everything that has been committed so far can be restored.
func (tb *testbed) waitUntilArchived(ctx context.Context) error {
	now := time.Now()
	return lab.Poll(ctx, healTimeout, slowPollInterval, "the archive to catch up", func(ctx context.Context) (bool, string) {
		status, err := tb.primary.Status(ctx)
		archive := status.BinlogArchive
		return archive != nil && !archive.From.IsZero() && archive.Until.After(now), fmt.Sprint(archive, err)
	})
}

// waitUntilNoBackupRuns is needed because a backup is restorable before its node has deleted the clone.
func (tb *testbed) waitUntilNoBackupRuns(ctx context.Context) error {
	return lab.Poll(ctx, healTimeout, slowPollInterval, "the backup to end", func(ctx context.Context) (bool, string) {
		for _, node := range tb.cluster.Nodes {
			if status, err := node.OwnStatus(ctx); err != nil || status.Rebuild != nil {
				return false, fmt.Sprintf("%s: %+v, %v", node.Name, status, err)
			}
		}
		return true, ""
	})
}

// compareReplays archives the transactions, and restores them with resilver and with the engine's own tools.
func (tb *testbed) compareReplays(ctx context.Context) error {
	// With the archive off, every round finds the same segments in the store.
	stopArchive := func(ctx context.Context) error { return tb.setArchiving(ctx, false) }
	if err := runInOrder(ctx, tb.commitTransfers, tb.waitUntilArchived, stopArchive); err != nil {
		return err
	}
	logs, err := tb.decompressSegments(ctx)
	if err != nil {
		return err
	}

	mysqld, _, _ := tb.cluster.MysqldBinaryAndOwner()
	withResilver := func(ctx context.Context) error {
		return tb.restoreIntoDirectory(ctx, "--time", "latest", "--mysqld", mysqld)
	}
	withTools := func(ctx context.Context) error { return tb.restoreWithTools(ctx, logs) }
	err = tb.runSomeRounds(ctx, min(tb.Rounds, maxReplayRounds), "replay",
		tb.restoreMeasurement("resilver", replayResilver, withResilver),
		tb.restoreMeasurement("mysqlbinlog | mysql", replayTool, withTools))
	if err != nil {
		return err
	}
	tb.recordRatios(replaySpeedup, replayTool, replayResilver)
	return nil
}

// restoreMeasurement times restore, compares its result with the primary, and deletes it.
func (tb *testbed) restoreMeasurement(name string, figure Figure, restore action) measurement {
	return tb.newMeasurement(name, func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
		defer cancel()
		defer func() { err = errors.Join(err, os.RemoveAll(tb.restoredDir())) }()
		return runInOrder(ctx, tb.timedAction(figure, restore), tb.checkRestoredRows)
	})
}

func (tb *testbed) restoredDir() string { return filepath.Join(tb.workDir, "restored") }

// restoreIntoDirectory runs `resilver restore --to`. Without flags, that only unpacks the newest backup.
func (tb *testbed) restoreIntoDirectory(ctx context.Context, flags ...string) error {
	args := []string{"restore", "--to", tb.restoredDir(), "--config", tb.replica.Config}
	return tb.replica.RunResilver(ctx, append(args, flags...)...)
}

// compareArchivingOnAndOff switches one cluster between both settings, so that they run on the same servers and data.
func (tb *testbed) compareArchivingOnAndOff(ctx context.Context) error {
	err := tb.runRounds(ctx, "commits",
		tb.newMeasurement("archive off", tb.measureCommitsWithoutArchive), tb.newMeasurement("archive on", tb.measureCommitsWithArchive))
	if err != nil {
		return err
	}
	tb.recordRatios(throughputRatio, throughputArchiveOn, throughputArchiveOff)
	return nil
}

func (tb *testbed) measureCommitsWithoutArchive(ctx context.Context) error {
	if err := tb.setArchiving(ctx, false); err != nil {
		return err
	}
	_, err := tb.measureCommitWindow(ctx, throughputArchiveOff, sidecarCPUArchiveOff)
	return err
}

// measureCommitsWithArchive fails unless the archive has advanced during the window, without another backup.
func (tb *testbed) measureCommitsWithArchive(ctx context.Context) error {
	if err := tb.setArchiving(ctx, true); err != nil {
		return err
	}
	start, err := tb.measureCommitWindow(ctx, throughputArchiveOn, sidecarCPUArchiveOn)
	if err != nil {
		return err
	}
	window := time.Since(start)
	status, err := tb.primary.Status(ctx)
	if err != nil {
		return err
	}

	archive := status.BinlogArchive
	if archive == nil || !archive.Until.After(start) {
		return fmt.Errorf("the archive did not advance while the clients committed: %+v", archive)
	}
	if archive.Timeline != 1 || archive.Gap != nil {
		return fmt.Errorf("the archive has had a gap, which causes a backup: %+v", archive)
	}
	tb.recordValue(archivedInWindow, 100*archive.Until.Sub(start).Seconds()/window.Seconds())

	// The rest must not be archived during the next measurement.
	return tb.waitUntilArchived(ctx)
}

// measureCommitWindow records the clients' throughput, and the CPU use of all sidecars in percent of one core. It returns
// when the clients started.
func (tb *testbed) measureCommitWindow(ctx context.Context, throughput, sidecarCPU Figure) (start time.Time, err error) {
	before, err := tb.readSidecarUsage()
	if err != nil {
		return start, err
	}
	start = time.Now()
	rate, err := tb.measureCommitRate(ctx, commitClients)
	if err != nil {
		return start, err
	}
	elapsed := time.Since(start)
	after, err := tb.readSidecarUsage()
	if err != nil {
		return start, err
	}

	var cpuSeconds float64
	for node, usage := range after {
		cpuSeconds += usage.cpuSeconds - before[node].cpuSeconds
	}
	tb.recordValue(throughput, rate)
	tb.recordValue(sidecarCPU, 100*cpuSeconds/elapsed.Seconds())
	return start, nil
}
