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
	"resilver/healing/datadir"
	"resilver/watchdog"
)

// manyRows are lost at once in the smallest table.
const manyRows = 10_000

// What is measured at each size of the table, but for the last one.
var (
	rowRepaired  = Figure{Name: "row.repaired", Text: "one lost row, from the lease to serving", Unit: seconds}
	rowRestart   = Figure{Name: "row.restart", Text: "a graceful restart of that mysqld", Unit: seconds}
	rowDirty     = Figure{Name: "row.dirty", Text: "changed pages that it had to write", Unit: pages}
	rowCopied    = Figure{Name: "row.copied", Text: "a copy of everything, from the lease to serving", Unit: seconds}
	rowCompared  = Figure{Name: "row.compared", Text: "the table compared afterwards, while it serves", Unit: seconds}
	manyRepaired = Figure{Name: "many.repaired", Text: "10,000 scattered rows, from the lease to serving", Unit: seconds}
)

// of is the figure at one size.
func (f Figure) of(mb int) Figure {
	f.Name = fmt.Sprintf("%s.%d", f.Name, mb)
	return f
}

// sizes are those of the table, in MB.
func (o *Options) sizes() []int { return []int{o.SmallMB, o.DataMB} }

// declaredRepair are the figures of repair in the order of the document.
func declaredRepair(sizes []int) (fs figures) {
	for i, mb := range sizes {
		list := []Figure{rowRepaired.of(mb), rowRestart.of(mb), rowDirty.of(mb), rowCopied.of(mb), rowCompared.of(mb)}
		if i == 0 {
			list = slices.Insert(list, 1, manyRepaired.of(mb))
		}
		fs.declare(fmt.Sprintf("A table of %d MB", mb), list...)
	}
	return fs
}

// repairGoals are the project's for the repair of single rows.
func repairGoals(sizes []int) []goal {
	smallest, largest := rowRepaired.of(sizes[0]), rowRepaired.of(sizes[1])
	return []goal{
		{"one lost row of the largest table, from the lease to serving", nil, plain(largest), 1, false, seconds},
		{"the same against one of the smallest table", nil, ratio(largest, smallest), 1.25, false, times},
	}
}

// repairs measures how lost rows are repaired, in a small table and in a large one.
// Their labs stand side by side, so that they take turns: what else the machine does
// slows both.
func (b *bench) repairs(ctx context.Context) (*Result, error) {
	sizes := b.sizes()
	if sizes[1] <= sizes[0] || sizes[0]*lab.RowsPerMB < manyRows {
		return nil, fmt.Errorf("tables of %d and %d MB: want the second larger, and %d rows in the first", sizes[0], sizes[1], manyRows)
	}
	b.figures = declaredRepair(sizes)
	err := b.withLab(ctx, sizes[0], func(ctx context.Context, small *site) error {
		return b.withLab(ctx, sizes[1], func(ctx context.Context, large *site) error {
			return b.repairsIn(ctx, []*site{small, large})
		})
	})
	if err != nil {
		return nil, err
	}
	return b.judged(repairGoals(sizes)), nil
}

func (b *bench) repairsIn(ctx context.Context, sites []*site) error {
	for round := range b.Rounds {
		b.say("one row, round %d of %d", round+1, b.Rounds)
		for _, i := range rotated([]int{0, 1}, round) {
			if err := sites[i].take(ctx, sites[i].repairOf(1, rowRepaired)); err != nil {
				return err
			}
		}
	}
	// Once is enough for the rest: no goal goes by the time that it takes.
	if err := sites[0].take(ctx, sites[0].repairOf(manyRows, manyRepaired)); err != nil {
		return err
	}
	for _, s := range sites {
		if err := s.take(ctx, s.used(rowDirty.of(s.mb), s.restarts(rowRestart.of(s.mb), noFigure)), measure{"copy", s.copiesAll}); err != nil {
			return err
		}
	}
	return nil
}

// repairOf has the replica lose rows that lie far from each other, and all of them
// changed at the primary, until it has healed by itself. It ends once the table was
// compared, which would disturb what is measured next.
func (s *site) repairOf(rows int, f Figure) measure {
	return measure{fmt.Sprintf("%s, %d MB", f.Text, s.mb), func(ctx context.Context) error {
		begin := time.Now()
		var lost, changed []string
		apart := s.mb * lab.RowsPerMB / (rows + 1)
		for _, where := range scattered(apart, apart*rows, 100) {
			lost, changed = append(lost, "DELETE FROM lab.bulk"+where), append(changed, touch+where)
		}
		if err := s.replica.Alone(ctx, lost...); err != nil {
			return err
		}
		if err := s.primary.SQL(ctx, changed...); err != nil {
			return err
		}
		r, err := s.healed(ctx, begin)
		if err != nil {
			return err
		}
		if r.Method != watchdog.MethodRepair || r.Repaired.Added != rows {
			return fmt.Errorf("%d rows were lost, and it healed by %s: %v", rows, r.Method, r.Repaired)
		}
		s.noteHeal(f.of(s.mb), r)
		err = lab.Poll(ctx, healDeadline, slowPace, "the table to be compared", func(context.Context) (bool, string) {
			_, err := os.Lstat(filepath.Join(s.replica.Datadir, datadir.RepairName))
			return errors.Is(err, fs.ErrNotExist), fmt.Sprint(err)
		})
		if err == nil && rows == 1 {
			s.note(rowCompared.of(s.mb), time.Since(r.Ended.Time).Seconds())
		}
		return err
	}}
}

// copiesAll rebuilds the same replica by a copy, as an operator's word always does.
func (s *site) copiesAll(ctx context.Context) error {
	r, err := s.rebuildFrom(ctx, s.donor)
	if err == nil {
		s.noteHeal(rowCopied.of(s.mb), r)
	}
	return err
}

func (s *site) noteHeal(f Figure, r *watchdog.Record) {
	s.note(f, r.Ended.Sub(r.Started.Time).Seconds())
	s.saySteps(r)
}

func (s *site) saySteps(r *watchdog.Record) {
	for _, took := range r.Steps {
		s.say("      %-56s %s", took.Name, quantity(took.Seconds, seconds))
	}
}
