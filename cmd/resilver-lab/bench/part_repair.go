package bench

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/datadir"
	"resilver/watchdog/model"
)

// largeRepairRows is the number of missing rows in the large repair, which is measured in the small table.
const largeRepairRows = 10_000

// These figures are measured at both table sizes, except for repairManyRows. The time of a repair or rebuild comes from
// its history record: it starts with the rebuild lease, and ends when the replica serves clients.
var (
	repairOneRow             = Figure{Name: "row.repaired", Text: "repair of one missing row", Unit: unitSeconds}
	repairBaselineRestart    = Figure{Name: "row.restart", Text: "graceful restart", Unit: unitSeconds}
	repairBaselineDirtyPages = Figure{Name: "row.dirty", Text: "dirty pages before the restart", Unit: unitPages}
	repairBaselineRebuild    = Figure{Name: "row.copied", Text: "full rebuild", Unit: unitSeconds}
	repairBackgroundScan     = Figure{Name: "row.compared", Text: "background scan after the repair", Unit: unitSeconds}
	repairManyRows           = Figure{Name: "many.repaired", Text: "repair of 10,000 scattered rows", Unit: unitSeconds}
)

func repairFigures(opts *Options) (figs figures) {
	for i, sizeMB := range opts.dataSizes() {
		section := fmt.Sprintf("%d MB table", sizeMB)
		figs.declare(section, repairOneRow.atSize(sizeMB))
		if i == 0 { // the small table
			figs.declare(section, repairManyRows.atSize(sizeMB))
		}
		figs.declare(section, repairBaselineRestart.atSize(sizeMB), repairBaselineDirtyPages.atSize(sizeMB),
			repairBaselineRebuild.atSize(sizeMB), repairBackgroundScan.atSize(sizeMB))
	}
	return figs
}

func repairPageRows(opts *Options) []pageRow {
	return rowsForEachSize(opts, []pageRow{
		{"Repair of one missing row", repairOneRow},
		{"Repair of 10,000 scattered rows", repairManyRows},
		{"Background scan after the repair", repairBackgroundScan},
		{"Graceful restart", repairBaselineRestart},
		{"Full rebuild", repairBaselineRebuild},
	})
}

// repairGoals requires that the repair of one row is fast, and hardly depends on the table's size.
func repairGoals(opts *Options) []goal {
	inSmallTable := repairOneRow.atSize(opts.SmallMB)
	inLargeTable := repairOneRow.atSize(opts.DataMB)
	return []goal{
		medianAtMost("repair of one row in the large table", inLargeTable, 1),
		ratioAtMost("repair of one row in the large table, relative to the small table", inLargeTable, inSmallTable, 1.25),
	}
}

// runRepairPart measures the repair of missing rows in a small and a large table. Both clusters run at the same time
// and their measurements alternate, so that other work on the machine slows both equally.
func (b *bench) runRepairPart(ctx context.Context) error {
	if b.DataMB <= b.SmallMB || b.SmallMB*lab.RowsPerMB < largeRepairRows {
		return fmt.Errorf("invalid table sizes %d MB and %d MB: the second must be larger, and the first must hold at least %d rows",
			b.SmallMB, b.DataMB, largeRepairRows)
	}

	return b.withLab(ctx, b.SmallMB, func(small *testbed, ctx context.Context) error {
		return b.withLab(ctx, b.DataMB, func(large *testbed, ctx context.Context) error {
			return b.measureRepairs(ctx, small, large)
		})
	})
}

// measureRepairs measures row repairs in both clusters, and a restart and a full rebuild for comparison.
func (b *bench) measureRepairs(ctx context.Context, small, large *testbed) error {
	if err := b.runRounds(ctx, "one row", small.rowRepair(1, repairOneRow), large.rowRepair(1, repairOneRow)); err != nil {
		return err
	}

	// No goal depends on the remaining figures, so one round is enough.
	remaining := []measurement{small.rowRepair(largeRepairRows, repairManyRows)}
	for _, tb := range []*testbed{small, large} {
		restart := tb.gracefulRestart(repairBaselineRestart.atSize(tb.sizeMB), noFigure)
		remaining = append(remaining,
			tb.withDirtyPages(repairBaselineDirtyPages.atSize(tb.sizeMB), restart),
			tb.newMeasurement("copy", tb.measureBaselineRebuild),
		)
	}
	return b.runOnce(ctx, remaining...)
}

// rowRepair breaks replication with rowCount missing rows, and measures their automatic repair. It also waits for the
// table scan that follows a repair, because that scan would disturb the next measurement.
func (tb *testbed) rowRepair(rowCount int, figure Figure) measurement {
	return tb.newMeasurement(fmt.Sprintf("%s, %d MB", figure.Text, tb.sizeMB), func(ctx context.Context) error {
		start := time.Now()
		if err := tb.breakOnMissingRows(ctx, rowCount); err != nil {
			return err
		}

		record, err := tb.waitForHealing(ctx, start)
		if err != nil {
			return err
		}
		if record.Method != model.MethodRepair || record.Repaired.Added != rowCount {
			return fmt.Errorf("expected a repair of %d rows, got method %s: %v", rowCount, record.Method, record.Repaired)
		}
		tb.recordHealingTime(figure.atSize(tb.sizeMB), record)

		if err := tb.waitForScanAfterRepair(ctx); err != nil {
			return err
		}
		if rowCount == 1 {
			tb.recordDuration(repairBackgroundScan.atSize(tb.sizeMB), time.Since(record.Ended.Time))
		}
		return nil
	})
}

// waitForScanAfterRepair waits until the replica's sidecar removes the repair marker, which ends the table scan.
func (tb *testbed) waitForScanAfterRepair(ctx context.Context) error {
	return lab.Poll(ctx, healTimeout, slowPollInterval, "the table scan to finish", func(context.Context) (bool, string) {
		_, err := os.Lstat(filepath.Join(tb.replica.Datadir, datadir.RepairMarkerName))
		return errors.Is(err, fs.ErrNotExist), fmt.Sprint(err)
	})
}

// breakOnMissingRows deletes rows on the replica and updates them on the primary. Healing is paused meanwhile:
// if the primary stalls, a repair could otherwise finish before the last update, and cover only some of the rows.
func (tb *testbed) breakOnMissingRows(ctx context.Context, rows int) error {
	var deletes, updates []string
	for _, where := range tb.whereEvenlySpacedRows(rows, 100) {
		deletes = append(deletes, "DELETE FROM lab.bulk"+where)
		updates = append(updates, updateBulkRows+where)
	}

	if err := tb.replica.RunResilver(ctx, "pause", "--reason", "benchmark setup"); err != nil {
		return err
	}
	if err := tb.replica.ExecUnlogged(ctx, deletes...); err != nil {
		return err
	}
	if err := tb.primary.ExecSQL(ctx, updates...); err != nil {
		return err
	}
	return tb.replica.RunResilver(ctx, "resume")
}

// measureBaselineRebuild times a full rebuild of the replica. A rebuild on an operator's command always clones.
func (tb *testbed) measureBaselineRebuild(ctx context.Context) error {
	record, err := tb.rebuildFrom(ctx, tb.donor)
	if err != nil {
		return err
	}
	tb.recordHealingTime(repairBaselineRebuild.atSize(tb.sizeMB), record)
	return nil
}

// recordHealingTime records the duration of a repair or rebuild, and logs the duration of each step.
func (tb *testbed) recordHealingTime(figure Figure, record *model.Record) {
	tb.recordDuration(figure, record.Ended.Sub(record.Started.Time))
	tb.logStepDurations(record)
}
