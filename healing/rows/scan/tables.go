package scan

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// compare goes along tables, and notes which ranges differ.
func (s *Scanner) compare(ctx context.Context, primary string, todo []*table) error {
	set := s.o.Settings()
	if todo[0].fails > 0 { // alone, so that its error is known to be its own
		todo = todo[:1]
	}
	walks := make([]model.Walk, len(todo))
	s.mu.Lock()
	for i, t := range todo {
		if t.After == nil {
			t.Began, t.partly = state.StampOf(time.Now()), ""
		}
		walks[i] = model.Walk{TableName: t.TableName, After: t.After}
	}
	s.mu.Unlock()
	var c *compare.Comparison
	c = compare.New(s.comparing(set, primary, compare.Options{
		Since: s.since(todo), Hurry: s.hurry(set.Every),
		Differ: func(ctx context.Context, found []compare.Difference) error { return s.found(ctx, c, found) },
		Went: func(ctx context.Context, left []model.Walk, batch model.Checksums) error {
			err := s.went(todo, left, batch)
			if err == nil {
				err = s.rest(ctx, primary, batch)
			}
			if err != nil {
				err = &interruption{err}
			}
			return err
		},
	}))
	err := c.Through(ctx, walks, time.Time{})
	_, interrupted := errors.AsType[*interruption](err)
	_, heldUp := errors.AsType[*compare.HeldUpError](err)
	switch {
	case errors.Is(err, errAsked):
		return nil
	case err == nil || interrupted || heldUp || errors.Is(err, model.ErrNotPrimary) || errors.Is(err, mysql.ErrDenied) || ctx.Err() != nil:
		return err
	}
	return s.failed(todo, err)
}

// maxFails is how often a table is tried in a row. Sessions that began before a right was given
// do not have it, at the primary either.
const maxFails = 4

// failed notes a table that was not compared. After some times in a row it is left alone for a
// while, so that it does not keep others from being compared.
func (s *Scanner) failed(todo []*table, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := slices.IndexFunc(todo, func(t *table) bool { return !t.Began.IsZero() })
	if at < 0 {
		return err
	}
	t := todo[at]
	if errors.Is(err, model.ErrOtherKey) { // it was altered: from its beginning
		t.After = nil
	}
	if t.fails++; t.fails < maxFails {
		return err
	}
	s.o.Logger.Warn("cannot scan a table", "table", t.String(), "error", err)
	t.fails, t.Failed, t.Aside = 0, err.Error(), state.StampOf(time.Now())
	for _, r := range s.asked {
		delete(r.left, t.TableName)
	}
	return nil
}

// since is when the last of these comparisons began: what the primary has read for others from
// then on is as good.
func (s *Scanner) since(todo []*table) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.MaxFunc(todo, func(a, b *table) int { return a.Began.Compare(b.Began.Time) }).Began.Time
}

// errAsked ends a comparison for another one that an operator waits for.
var errAsked = errors.New("an operator requested a scan of other tables")

// comparing are the options of all comparisons with the primary.
func (s *Scanner) comparing(set Settings, primary string, o compare.Options) compare.Options {
	o.Primary, o.Mode, o.MaxLag, o.Patience, o.Logger = primary, state.TriggerScan, set.MaxLag, min(set.Stall, patience), s.o.Logger
	o.Ask = func(ctx context.Context, order model.ChecksumOrder) (model.Checksums, error) {
		order.Primary = true
		return s.o.Ask(ctx, primary, order)
	}
	if o.Follow == nil { // the applier runs
		o.Later, o.Follow = true, compare.Live{Server: s.o.Server, Idle: s.o.Idle, Stall: func() time.Duration { return patience }}.Reach
		o.Sums = s.o.Server.Sums
	}
	o.Lags = func() map[string]float64 { return s.o.Cluster.View().Lags("", s.o.Fresh) }
	return o
}

// patience is how long it waits within a table before it lets go of it for a while.
const patience = 30 * time.Second

// went notes how far the comparison came; an error ends it.
func (s *Scanner) went(todo []*table, left []model.Walk, batch model.Checksums) error {
	if s.goneOn(todo, left, batch); time.Since(s.saved) < saveEvery {
		return nil
	}
	return s.save()
}

func (s *Scanner) goneOn(todo []*table, left []model.Walk, batch model.Checksums) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := len(todo) - len(left)
	for _, t := range todo[:at] {
		if !t.Began.IsZero() {
			s.through(t, &batch)
		}
	}
	if s.now.done += batch.Bytes; len(left) > 0 {
		todo[at].After, s.now.table = left[0].After, left[0].String()
	}
}

const (
	notToItsEnd  = "the primary did not finish reading the table"
	otherColumns = "the table is missing on the replica, or its columns differ from the primary's"
)

// through ends the comparison of a table. One whose end the primary has not read is not equal
// for that: it was dropped, or is left out.
func (s *Scanner) through(t *table, last *model.Checksums) {
	for _, d := range s.is.Differ {
		if d.TableName == t.TableName && !d.Pass.Equal(t.Began.Time) { // it was not found again
			d.Looked = state.Stamp{}
		}
	}
	t.Proven, t.Began, t.After, t.Left = t.Began, state.Stamp{}, nil, notToItsEnd
	if slices.ContainsFunc(last.Chunks, func(c model.Chunk) bool { return c.TableName == t.TableName && c.Upto == nil }) {
		t.Left = ""
	}
	if t.other {
		t.Left, t.other = otherColumns, false
	}
	unread := t.Left != ""
	for _, o := range last.LeftOut {
		if o.Table == t.String() {
			t.Left, unread = o.Reason, false
		}
	}
	t.fails, t.Failed, t.Aside = 0, "", state.Stamp{}
	if s.unproven != nil && slices.Contains(s.unproven.Tables, t.TableName) { // whose rows are all to be compared
		if unread { // it may be gone, or another one by now
			t.partly, s.heard = t.Left, time.Time{}
		}
		if t.Failed = t.partly; t.Failed != "" {
			t.Aside = state.StampOf(time.Now())
		}
		// The repair may have removed rows that were repaired before, and only those are left alone.
		maps.DeleteFunc(s.is.Mended, func(_ string, m mended) bool { return m.Table == t.TableName })
	}
	s.now.todo--
	for _, r := range s.asked {
		if !t.Proven.Before(r.at.Time) {
			delete(r.left, t.TableName)
		}
	}
}
