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

// manyRows are lost at once in the smallest table.
const manyRows = 10_000

// What is measured at each size of the table, but for the last one. From the lease to serving is
// from started to ended of the history, for a copy too.
var (
	rowRepaired  = Figure{Name: "row.repaired", Text: "repair of one missing row", Unit: seconds}
	rowRestart   = Figure{Name: "row.restart", Text: "graceful restart", Unit: seconds}
	rowDirty     = Figure{Name: "row.dirty", Text: "dirty pages before the restart", Unit: pages}
	rowCopied    = Figure{Name: "row.copied", Text: "full rebuild", Unit: seconds}
	rowCompared  = Figure{Name: "row.compared", Text: "background scan after the repair", Unit: seconds}
	manyRepaired = Figure{Name: "many.repaired", Text: "repair of 10,000 scattered rows", Unit: seconds}
)

// repairFigures are in the order in which they are printed.
func repairFigures(o *Options) (fs figures) {
	for i, mb := range o.sizes() {
		list := []Figure{rowRepaired.of(mb), rowRestart.of(mb), rowDirty.of(mb), rowCopied.of(mb), rowCompared.of(mb)}
		if i == 0 {
			list = slices.Insert(list, 1, manyRepaired.of(mb))
		}
		fs.declare(fmt.Sprintf("%d MB table", mb), list...)
	}
	return fs
}

func repairLines(o *Options) []line {
	return linesBySize(o, []line{
		{"Repair of one missing row", rowRepaired},
		{"Repair of 10,000 scattered rows", manyRepaired},
		{"Background scan after the repair", rowCompared},
		{"Graceful restart", rowRestart},
		{"Full rebuild", rowCopied},
	})
}

// repairGoals are the project's for the repair of single rows.
func repairGoals(o *Options) []goal {
	smallest, largest := rowRepaired.of(o.SmallMB), rowRepaired.of(o.DataMB)
	return []goal{
		{"repair of one row in the large table", nil, plain(largest), 1, false, seconds},
		{"repair of one row in the large table, relative to the small table", nil, ratio(largest, smallest), 1.25, false, times},
	}
}

// repairs measures how lost rows are repaired, in a small table and in a large one.
// Their labs stand side by side, so that they take turns: what else the machine does
// slows both.
func (b *bench) repairs(ctx context.Context) error {
	if b.DataMB <= b.SmallMB || b.SmallMB*lab.RowsPerMB < manyRows {
		return fmt.Errorf("invalid table sizes %d MB and %d MB: the second must be larger, and the first must hold at least %d rows", b.SmallMB, b.DataMB, manyRows)
	}
	return b.withLab(ctx, b.SmallMB, func(small *site, ctx context.Context) error {
		return b.withLab(ctx, b.DataMB, func(large *site, ctx context.Context) error {
			if err := b.rounds(ctx, "one row", small.repairOf(1, rowRepaired), large.repairOf(1, rowRepaired)); err != nil {
				return err
			}
			// Once is enough for the rest: no goal goes by the time that it takes.
			rest := []measure{small.repairOf(manyRows, manyRepaired)}
			for _, s := range []*site{small, large} {
				rest = append(rest, s.used(rowDirty.of(s.mb), s.restarts(rowRestart.of(s.mb), noFigure)), measure{s, "copy", s.copiesAll})
			}
			return b.once(ctx, rest...)
		})
	})
}

// repairOf has the replica lose rows that lie far from each other, and all of them
// changed at the primary, until it has healed by itself. It ends once the table was
// compared, which would disturb what is measured next.
func (s *site) repairOf(rows int, f Figure) measure {
	return measure{s, fmt.Sprintf("%s, %d MB", f.Text, s.mb), func(ctx context.Context) error {
		begin := time.Now()
		if err := s.breakOnMissingRows(ctx, rows); err != nil {
			return err
		}
		r, err := s.healed(ctx, begin)
		if err != nil {
			return err
		}
		if r.Method != model.MethodRepair || r.Repaired.Added != rows {
			return fmt.Errorf("expected a repair of %d rows, got method %s: %v", rows, r.Method, r.Repaired)
		}
		s.noteHeal(f.of(s.mb), r)
		err = lab.Poll(ctx, healDeadline, slowPace, "the table scan to finish", func(context.Context) (bool, string) {
			_, err := os.Lstat(filepath.Join(s.replica.Datadir, datadir.RepairMarkerName))
			return errors.Is(err, fs.ErrNotExist), fmt.Sprint(err)
		})
		if err == nil && rows == 1 {
			s.noteTime(rowCompared.of(s.mb), time.Since(r.Ended.Time))
		}
		return err
	}}
}

// breakOnMissingRows deletes rows on the replica and updates them on the primary. Healing is paused meanwhile:
// if the primary stalls, a repair could otherwise finish before the last update, and cover only some of the rows.
func (s *site) breakOnMissingRows(ctx context.Context, rows int) error {
	var deletes, updates []string
	for _, where := range s.spread(rows, 100) {
		deletes = append(deletes, "DELETE FROM lab.bulk"+where)
		updates = append(updates, touch+where)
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

// copiesAll rebuilds the same replica by a copy, as an operator's word always does.
func (s *site) copiesAll(ctx context.Context) error {
	r, err := s.rebuildFrom(ctx, s.donor)
	if err == nil {
		s.noteHeal(rowCopied.of(s.mb), r)
	}
	return err
}

func (s *site) noteHeal(f Figure, r *model.Record) {
	s.noteTime(f, r.Ended.Sub(r.Started.Time))
	s.saySteps(r)
}
