package bench

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/datadir"
	"resilver/watchdog/model"
)

// largeRepairRows are lost at once in the smallest table.
const largeRepairRows = 10_000

// What is measured at each size of the table, but for the last one. From the lease to serving is
// from started to ended of the history, for a copy too.
var (
	repairOneRow             = Figure{Name: "row.repaired", Text: "repair of one missing row", Unit: unitSeconds}
	repairBaselineRestart    = Figure{Name: "row.restart", Text: "graceful restart", Unit: unitSeconds}
	repairBaselineDirtyPages = Figure{Name: "row.dirty", Text: "dirty pages before the restart", Unit: unitPages}
	repairBaselineRebuild    = Figure{Name: "row.copied", Text: "full rebuild", Unit: unitSeconds}
	repairBackgroundScan     = Figure{Name: "row.compared", Text: "background scan after the repair", Unit: unitSeconds}
	repairManyRows           = Figure{Name: "many.repaired", Text: "repair of 10,000 scattered rows", Unit: unitSeconds}
)

// repairFigures are in the order in which they are printed.
func repairFigures(o *Options) (fs figures) {
	for i, mb := range o.dataSizes() {
		list := []Figure{repairOneRow.atSize(mb), repairBaselineRestart.atSize(mb), repairBaselineDirtyPages.atSize(mb), repairBaselineRebuild.atSize(mb), repairBackgroundScan.atSize(mb)}
		if i == 0 {
			list = slices.Insert(list, 1, repairManyRows.atSize(mb))
		}
		fs.declare(fmt.Sprintf("%d MB table", mb), list...)
	}
	return fs
}

func repairPageRows(o *Options) []pageRow {
	return rowsForEachSize(o, []pageRow{
		{"Repair of one missing row", repairOneRow},
		{"Repair of 10,000 scattered rows", repairManyRows},
		{"Background scan after the repair", repairBackgroundScan},
		{"Graceful restart", repairBaselineRestart},
		{"Full rebuild", repairBaselineRebuild},
	})
}

// repairGoals are the project's for the repair of single rows.
func repairGoals(o *Options) []goal {
	smallest, largest := repairOneRow.atSize(o.SmallMB), repairOneRow.atSize(o.DataMB)
	return []goal{
		{"repair of one row in the large table", nil, medianValue(largest), 1, false, unitSeconds},
		{"repair of one row in the large table, relative to the small table", nil, medianRatio(largest, smallest), 1.25, false, unitRatio},
	}
}

// runRepairPart measures how lost rows are repaired, in a small table and in a large one.
// Their labs stand side by side, so that they take turns: what else the machine does
// slows both.
func (b *bench) runRepairPart(ctx context.Context) error {
	if b.DataMB <= b.SmallMB || b.SmallMB*lab.RowsPerMB < largeRepairRows {
		return fmt.Errorf("invalid table sizes %d MB and %d MB: the second must be larger, and the first must hold at least %d rows", b.SmallMB, b.DataMB, largeRepairRows)
	}
	return b.withLab(ctx, b.SmallMB, func(small *testbed, ctx context.Context) error {
		return b.withLab(ctx, b.DataMB, func(large *testbed, ctx context.Context) error {
			if err := b.runRounds(ctx, "one row", small.rowRepair(1, repairOneRow), large.rowRepair(1, repairOneRow)); err != nil {
				return err
			}
			// Once is enough for the rest: no goal goes by the time that it takes.
			rest := []measurement{small.rowRepair(largeRepairRows, repairManyRows)}
			for _, s := range []*testbed{small, large} {
				rest = append(rest, s.withDirtyPages(repairBaselineDirtyPages.atSize(s.sizeMB), s.gracefulRestart(repairBaselineRestart.atSize(s.sizeMB), noFigure)), measurement{s, "copy", s.measureBaselineRebuild})
			}
			return b.runOnce(ctx, rest...)
		})
	})
}

// rowRepair has the replica lose rows that lie far from each other, and all of them
// changed at the primary, until it has healed by itself. It ends once the table was
// compared, which would disturb what is measured next.
func (s *testbed) rowRepair(rows int, f Figure) measurement {
	return measurement{s, fmt.Sprintf("%s, %d MB", f.Text, s.sizeMB), func(ctx context.Context) error {
		begin := time.Now()
		if err := s.breakOnMissingRows(ctx, rows); err != nil {
			return err
		}
		r, err := s.waitForHealing(ctx, begin)
		if err != nil {
			return err
		}
		if r.Method != model.MethodRepair || r.Repaired.Added != rows {
			return fmt.Errorf("expected a repair of %d rows, got method %s: %v", rows, r.Method, r.Repaired)
		}
		s.recordHealingTime(f.atSize(s.sizeMB), r)
		err = lab.Poll(ctx, healTimeout, slowPollInterval, "the table scan to finish", func(context.Context) (bool, string) {
			_, err := os.Lstat(filepath.Join(s.replica.Datadir, datadir.RepairMarkerName))
			return errors.Is(err, fs.ErrNotExist), fmt.Sprint(err)
		})
		if err == nil && rows == 1 {
			s.recordDuration(repairBackgroundScan.atSize(s.sizeMB), time.Since(r.Ended.Time))
		}
		return err
	}}
}

// breakOnMissingRows deletes rows on the replica and updates them on the primary. Healing is paused meanwhile:
// if the primary stalls, a repair could otherwise finish before the last update, and cover only some of the rows.
func (s *testbed) breakOnMissingRows(ctx context.Context, rows int) error {
	var deletes, updates []string
	for _, where := range s.whereEvenlySpacedRows(rows, 100) {
		deletes = append(deletes, "DELETE FROM lab.bulk"+where)
		updates = append(updates, updateBulkRows+where)
	}

	if err := s.replica.Run(ctx, "pause", "--reason", "benchmark setup"); err != nil {
		return err
	}
	if err := s.replica.Alone(ctx, deletes...); err != nil {
		return err
	}
	if err := s.primary.SQL(ctx, updates...); err != nil {
		return err
	}
	return s.replica.Run(ctx, "resume")
}

// measureBaselineRebuild rebuilds the same replica by a copy, as an operator's word always does.
func (s *testbed) measureBaselineRebuild(ctx context.Context) error {
	r, err := s.rebuildFrom(ctx, s.donor)
	if err == nil {
		s.recordHealingTime(repairBaselineRebuild.atSize(s.sizeMB), r)
	}
	return err
}

func (s *testbed) recordHealingTime(f Figure, r *model.Record) {
	s.recordDuration(f, r.Ended.Sub(r.Started.Time))
	s.logStepDurations(r)
}
