package scan

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/config/quote"
	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// diffAnalysis is what is known of rows that differ, as of now.
type diffAnalysis struct {
	node               string // named in advice, which is also shown on other hosts
	rows               model.RowDiff
	ranges             []diffRange
	statements         string      // both versions, as statements
	alsoOn             []string    // other replicas that differ from it there
	inconclusiveReason string      // why it is not known whether others do
	unreadableReason   string      // the rows could not be read
	lastRepairedAt     state.Stamp // when one of them was repaired before
	settings           Settings
	// primaryUnverified says that the primary has crashed, and may be the one whose rows are wrong.
	primaryUnverified bool
}

// diffRange is a range that differs.
type diffRange struct {
	model.TableRange
	rows   model.RowDiff
	shared bool // another replica does not have the primary's rows there either
}

// wrong says that rows are missing, or have other values.
func (p *diffRange) wrong() bool { return p.rows.Missing+p.rows.Changed > 0 }

// sum adds up the parts that others have alike, or the rest.
func (e *diffAnalysis) sum(alike bool) (out model.RowDiff) {
	for _, p := range e.ranges {
		if p.shared == alike {
			out = out.Add(p.rows)
		}
	}
	return out
}

// examine looks at the rows of a table that differed, and repairs them where that is right. What
// is left of the difference is returned, nil where there is none any more.
func (s *Scanner) examine(ctx context.Context, primary string, d difference) (*difference, error) {
	set := s.opts.Settings()
	if d.ExcludedBy(set.Exclude) != "" {
		return nil, nil
	}
	c := compare.New(s.compareOptions(set, primary, compare.Options{}))
	found, busy, err := c.Recheck(ctx, d.Ranges)
	if errors.Is(err, model.ErrPrimaryKeyChanged) { // altered since: they are looked for anew
		return s.closeDifference(ctx, &d, true)
	}
	if err != nil {
		return &d, err
	}
	if len(found) == 0 && len(busy) > 0 {
		d.postpone(reasonBusy)
		return &d, nil
	}
	if len(found) == 0 {
		s.opts.Logger.Info("rows match the primary", "table", d.String(), "again", !d.RepairedAt.IsZero())
		return s.closeDifference(ctx, &d, false)
	}
	d.Ranges = compare.Ranges(found)
	now, err := s.examineConfirmed(ctx, primary, c, d)
	if len(busy) > 0 && err == nil { // of which nothing can be said yet
		if now == nil {
			now, d.Ranges = &d, nil
		}
		if now.Ranges, now.Transient = append(now.Ranges, busy...), true; now.Reason == "" {
			now.Reason, now.Hint = reasonBusy, hintCheckAgain
		}
	}
	return now, err
}

const reasonBusy = "the rows were being modified during every check"

// examineConfirmed judges ranges that do differ.
func (s *Scanner) examineConfirmed(ctx context.Context, primary string, c *compare.Comparison, d difference) (*difference, error) {
	if len(d.Ranges) <= maxRangesToSplit { // another replica may have others of the same range otherwise
		found, _, err := c.CompareInChunks(ctx, d.Ranges, 1)
		if err != nil {
			return &d, err
		}
		d.Ranges = compare.Ranges(found)
	}
	e := diffAnalysis{node: s.opts.Node, settings: s.opts.Settings(), primaryUnverified: s.opts.AfterCrash().PrimaryUnverified}
	if err := s.readRows(ctx, c, &d, &e); err != nil {
		return &d, err
	}
	if !e.rows.Any() && e.inconclusiveReason == "" { // they were written meanwhile
		return s.closeDifference(ctx, &d, false)
	}
	if e.inconclusiveReason == "" && e.rows.Missing+e.rows.Changed > 0 {
		var err error
		if e.alsoOn, e.inconclusiveReason, err = s.compareOtherReplicas(ctx, primary, e.ranges); err != nil {
			return &d, err
		}
	}
	return s.repairOrExplain(ctx, primary, &d, &e)
}

// maxRangesToSplit is how many ranges are parted into single rows.
const maxRangesToSplit = 100

// maxStatementBytes bounds what is written down of rows that differ, in bytes.
const maxStatementBytes = 64 << 20

// readRows has the rows of both sides.
func (s *Scanner) readRows(ctx context.Context, c *compare.Comparison, d *difference, e *diffAnalysis) error {
	parted := false
	for left := d.Ranges; len(left) > 0; {
		batch, err := c.Fetch(ctx, left)
		if errors.Is(err, model.ErrChunkTooLarge) && !parted { // of the first range: row by row
			found, _, err := c.CompareInChunks(ctx, left[:1], 1)
			if err != nil {
				return err
			}
			left, parted = append(compare.Ranges(found), left[1:]...), true
			continue
		}
		if errors.Is(err, model.ErrChunkTooLarge) || errors.Is(err, model.ErrRowsNotRepairable) {
			e.unreadableReason = err.Error()
			break
		}
		if errors.Is(err, model.ErrTokenStale) {
			e.inconclusiveReason = "the primary's sidecar runs an older release that cannot send rows"
			break
		}
		if err != nil {
			return err
		}
		if batch.RangesDone == 0 || batch.RangesDone > len(left) {
			return fmt.Errorf("the primary returned results for %d ranges, but %d were requested", batch.RangesDone, len(left))
		}
		parted = false
		rows, text, err := s.opts.Server.DiffRows(ctx, batch.Chunks)
		if err != nil {
			e.unreadableReason = err.Error()
			break
		}
		e.add(batch.Chunks, rows)
		e.statements += text
		if left = left[batch.RangesDone:]; (e.exceedsMaxRows(d) || len(e.statements) > maxStatementBytes) && len(left) > 0 {
			e.rows.Truncated = true
			break
		}
	}
	e.rows.Truncated = e.rows.Truncated || d.Truncated || e.unreadableReason != ""
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range e.rows.Keys {
		if m, there := s.stored.Repaired[rowID(d.TableName, key)]; there && m.At.After(e.lastRepairedAt.Time) {
			e.lastRepairedAt = m.At
		}
	}
	return nil
}

// deleteAdvice tells the operator how to remove extra rows without creating errant transactions.
func (e *diffAnalysis) deleteAdvice() string {
	return "keep them, or delete them manually on " + e.node + " after SET sql_log_bin = 0"
}

// add takes up how rows of ranges differ.
func (e *diffAnalysis) add(chunks []model.Chunk, rows []model.RowDiff) {
	for i, r := range rows {
		c, keys := &chunks[i], append(e.rows.Keys, r.Keys...)
		e.rows = e.rows.Add(r)
		e.rows.Keys = keys
		e.ranges = append(e.ranges, diffRange{TableRange: model.TableRange{TableName: c.TableName, After: c.After, Upto: c.Upto, SingleChunk: true}, rows: r})
	}
}

// extraRowsAdvice says what becomes of rows that only this replica has.
func (e *diffAnalysis) extraRowsAdvice(d *difference) (why, cure string) {
	if cure = e.deleteAdvice(); !e.rows.Exceeds(e.settings.MaxRows) {
		cure = "run `resilver scan --remove-surplus " + quote.Shell(d.TableName.String()) + "` on " + e.node + " to delete them"
	}
	if d.Listed > 0 && e.rows.Unsaved == 0 {
		cure = "to keep them on all nodes, take the statements in " + d.File + " on " + e.node + " and run them on the primary; or " + cure
	}
	return "the primary lacks these rows, which may be intentional", cure
}

// exceedsMaxRows says that these are more rows than are changed; those that stay do not count.
func (e *diffAnalysis) exceedsMaxRows(d *difference) bool {
	rows := e.sum(false)
	if rows.Truncated = e.rows.Truncated; d.removeExtraBy == "" {
		rows.Extra = 0
	}
	return rows.Exceeds(e.settings.MaxRows)
}

// rebuildAdvice is the fix for differences that row repair cannot handle.
func (e *diffAnalysis) rebuildAdvice() string {
	return "run `resilver rebuild` on " + e.node + " to clone all data again"
}

// sharedAdvice says why rows stay that other replicas do not have as the primary either.
func (e *diffAnalysis) sharedAdvice() (why, cure string) {
	return "the same rows also differ from the primary on " + strings.Join(e.alsoOn, ", ") + ", so the primary may be wrong",
		"correct the rows on the primary or, if the primary is right, " + e.rebuildAdvice()
}

// repairObstacle says why rows are not repaired by themselves, and what ends that; empty: they are.
// Soon: it passes.
func (e *diffAnalysis) repairObstacle(d *difference) (why, cure string, soon bool) {
	mine := e.sum(false)
	switch {
	case e.primaryUnverified:
		return "the primary crashed and may be the one that lost rows", "run `resilver status` to see the commands for choosing which node's rows to keep", true
	case d.removeExtraBy != "" && e.rows.Missing+e.rows.Changed == 0 && e.unreadableReason == "" && !e.exceedsMaxRows(d): // whatever others have
		return "", "", false
	case d.removeExtraBy == "" && e.rows.Missing+e.rows.Changed == 0 && e.unreadableReason == "" && e.inconclusiveReason == "":
		why, cure = e.extraRowsAdvice(d)
		return why, cure, false
	case len(e.alsoOn) > 0 && mine.Missing+mine.Changed == 0 && (d.removeExtraBy == "" || mine.Extra == 0):
		why, cure = e.sharedAdvice()
		return why, cure, false
	case e.unreadableReason != "":
		return "row repair is not possible: " + e.unreadableReason, e.rebuildAdvice(), false
	case e.exceedsMaxRows(d):
		return fmt.Sprintf("the differing rows are too many or too scattered for row repair (repair.max_rows: %d)", e.settings.MaxRows), e.rebuildAdvice(), false
	case !e.lastRepairedAt.IsZero() && d.removeExtraBy == "":
		return fmt.Sprintf("the rows were repaired at %s and differ again: something is writing to %s", e.lastRepairedAt, e.node), "stop those writes, then run `resilver scan " + quote.Shell(d.TableName.String()) + "` on " + e.node, false
	case e.inconclusiveReason != "":
		return e.inconclusiveReason, "wait for resilver to check again; if a node is permanently gone, run `resilver node remove`", true
	case d.removeExtraBy != "":
		return "", "", false
	case !e.settings.AutoRepair:
		return "policy.mode is observe", "run `resilver mode heal`, then run `resilver scan " + quote.Shell(d.TableName.String()) + "` on " + e.node + " to repair the rows immediately", false
	}
	return "", "", false
}

// remainingAfterRepair is what stays after a repair, and why.
func (e *diffAnalysis) remainingAfterRepair(d *difference) (rows model.RowDiff, why, cure string) {
	rows = e.sum(true)
	if rows.Any() {
		why, cure = e.sharedAdvice()
	}
	if d.removeExtraBy == "" {
		if rows.Extra = e.rows.Extra; why == "" && rows.Extra > 0 {
			why, cure = e.extraRowsAdvice(d)
		}
	}
	return rows, why, cure
}
