package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/watchdog/model"
)

// ErrRowsStillDiffer means that rows were written as they should be, and are not the same
// afterwards. Nothing was changed.
var ErrRowsStillDiffer = errors.New("the rows would still differ after the repair")

// RepairCounts says how many rows were changed.
type RepairCounts struct {
	Removed int `json:"removed"`
	Added   int `json:"added"`
}

// ExtraRowPolicy says what becomes of rows that only the replica has.
type ExtraRowPolicy bool

// What becomes of them: they stay, unless somebody has asked for more.
const (
	KeepExtra   ExtraRowPolicy = false
	RemoveExtra ExtraRowPolicy = true
)

// ErrExtraRowConflict means that a row which only the replica has, and keeps, has the same value in a
// unique key as one that it lacks. Ranges without such a row were repaired.
var ErrExtraRowConflict = errors.New("an extra row on the replica conflicts on a unique key")

// RepairRows gives ranges of a replica, which stands at a position, the rows that the primary has
// there, in one transaction that is in no binary log. It first hands record what it will
// remove and add, as statements. read_only stays on. Where rows of other ranges are in the
// way nothing is added yet, and these ranges are to be asked for once more.
func (s *Server) RepairRows(ctx context.Context, position string, want []model.Chunk, surplus ExtraRowPolicy, record func(rows RepairCounts, text string) error) (RepairCounts, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return RepairCounts{}, err
	}
	defer ss.disconnect() // with its settings, and what it has not committed
	m := repairTx{ss: ss, position: position, primaryChunks: want, extraRows: surplus}
	err = m.compare(ctx)
	if err == nil && m.Removed+m.Added > 0 {
		err = m.recordChanges(record)
	}
	if err == nil && m.Removed+m.Added > 0 {
		err = m.write(ctx)
	}
	if err == nil && m.conflict != nil {
		err = fmt.Errorf("%w: %w", ErrExtraRowConflict, m.conflict)
	}
	return m.RepairCounts, wrapError("repair rows", err)
}

// DiffRows says how the rows of each range differ from the primary's, with both as statements.
// Nothing is changed.
func (s *Server) DiffRows(ctx context.Context, want []model.Chunk) (rows []model.RowDiff, text string, err error) {
	ss, err := s.session(ctx)
	if err != nil {
		return rows, "", err
	}
	defer ss.disconnect()
	m := repairTx{ss: ss, primaryChunks: want, extraRows: KeepExtra, diffOnly: true}
	if err := m.compare(ctx); err != nil {
		return rows, "", wrapError("compare rows", err)
	}
	rows = make([]model.RowDiff, len(m.diffs))
	for i := range m.diffs {
		ch := &m.diffs[i]
		rows[i] = model.RowDiff{Missing: len(ch.toAdd) - len(ch.toRemove), Changed: len(ch.toRemove), Extra: len(ch.extra) + ch.unreadExtra, Unsaved: ch.unreadExtra, Rows: ch.toAdd}
		for _, row := range ch.toAdd {
			rows[i].Keys = append(rows[i].Keys, ch.keyOf(row))
		}
	}
	text, err = m.script()
	return rows, text, err
}

// repairTx is one transaction of Mend.
type repairTx struct {
	RepairCounts
	ss            *session
	position      string
	primaryChunks []model.Chunk
	extraRows     ExtraRowPolicy
	diffOnly      bool // and changes nothing
	conflict      error
	diffs         []rangeDiff
}

// rangeDiff is what one range lacks, and has too much.
type rangeDiff struct {
	*tableLayout
	chunk           model.Chunk
	toRemove, toAdd []model.Row
	extra           []model.Row // that stay here, and the primary does not have
	unreadExtra     int         // of these, which were not read
}

func (m *repairTx) compare(ctx context.Context) error {
	if err := m.ss.beginSnapshot(ctx); err != nil {
		return err
	}
	var l *tableLayout
	for _, c := range m.primaryChunks {
		var err error
		if l, err = m.ss.reuseOrReadLayout(ctx, l, c.TableName, c.Hash); err != nil {
			return err
		}
		if l.columnSignature != c.ColumnSignature {
			return fmt.Errorf("%s has different columns on the primary", c.TableName)
		}
		own, more, err := m.readReplicaRows(ctx, l, c)
		if err != nil {
			return err
		}
		ch := rangeDiff{tableLayout: l, chunk: c, unreadExtra: more, toRemove: subtractRows(own, c.Data), toAdd: subtractRows(c.Data, own)}
		if m.extraRows == KeepExtra {
			ch.keepExtraRows()
		}
		if err := m.checkWritable(ctx, &ch); err != nil {
			return err
		}
		m.diffs = append(m.diffs, ch)
		m.Removed, m.Added = m.Removed+len(ch.toRemove), m.Added+len(ch.toAdd)
	}
	return m.ss.exec(ctx, changeTimeout, "end the snapshot", "ROLLBACK")
}

// Of a range with more than maxExtraRowsToRead rows that the replica keeps, only those are read that have
// one of the primary's keys, up to maxKeysToLookUp: the others may be an archive.
const (
	maxExtraRowsToRead = 1000
	maxKeysToLookUp    = 200
)

// readReplicaRows are the replica's rows of a range, and how many more it has.
func (m *repairTx) readReplicaRows(ctx context.Context, l *tableLayout, c model.Chunk) (rows []model.Row, more int, err error) {
	n := 0
	if m.extraRows == KeepExtra && len(l.key) > 0 && len(c.Data) <= maxKeysToLookUp {
		if n, err = m.ss.countRowsUpTo(ctx, l, c, len(c.Data)+maxExtraRows); err != nil {
			return nil, 0, err
		}
	}
	if n <= len(c.Data)+maxExtraRowsToRead {
		rows, err = m.ss.readRange(ctx, localChunkTimeout, l, c.After, c.Upto)
		return rows, 0, err
	}
	keys := make([]string, len(c.Data))
	for i, row := range c.Data {
		if keys[i], err = l.rowCondition(row); err != nil {
			return nil, 0, err
		}
	}
	if len(keys) > 0 {
		rows, err = m.ss.readTableRows(ctx, localChunkTimeout, l, l.fromClause()+" WHERE "+strings.Join(keys, " OR "))
	}
	return rows, n - len(rows), err
}

// checkWritable refuses what a statement would not write as it is.
func (m *repairTx) checkWritable(ctx context.Context, ch *rangeDiff) error {
	if m.diffOnly || len(ch.toRemove)+len(ch.toAdd) == 0 {
		return nil
	}
	if err := ch.checkLossless(ch.toAdd); err != nil {
		return err
	}
	return m.ss.checkWritableBySQL(ctx, ch.tableLayout)
}

// keepExtraRows leaves those alone whose keys the primary does not have.
func (ch *rangeDiff) keepExtraRows() {
	there := map[string]bool{}
	for _, r := range ch.toAdd {
		there[fmt.Sprintf("%q", ch.keyOf(r))] = true
	}
	gone := ch.toRemove
	ch.toRemove = nil
	for _, r := range gone {
		if there[fmt.Sprintf("%q", ch.keyOf(r))] {
			ch.toRemove = append(ch.toRemove, r)
		} else {
			ch.extra = append(ch.extra, r)
		}
	}
}

// subtractRows are the rows of a that b lacks.
func subtractRows(a, b []model.Row) (out []model.Row) {
	there := map[string]bool{}
	for _, r := range b {
		there[r.String()] = true
	}
	for _, r := range a {
		if !there[r.String()] {
			out = append(out, r)
		}
	}
	return out
}

func (m *repairTx) recordChanges(record func(rows RepairCounts, text string) error) error {
	text, err := m.script()
	if err != nil {
		return err
	}
	return record(m.RepairCounts, text)
}
