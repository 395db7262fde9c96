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
	m := repairTx{ss: ss, position: position, want: want, surplus: surplus}
	err = m.compare(ctx)
	if err == nil && m.Removed+m.Added > 0 {
		err = m.keep(record)
	}
	if err == nil && m.Removed+m.Added > 0 {
		err = m.write(ctx)
	}
	if err == nil && m.inTheWay != nil {
		err = fmt.Errorf("%w: %w", ErrExtraRowConflict, m.inTheWay)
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
	m := repairTx{ss: ss, want: want, surplus: KeepExtra, looks: true}
	if err := m.compare(ctx); err != nil {
		return rows, "", wrapError("compare rows", err)
	}
	rows = make([]model.RowDiff, len(m.changes))
	for i := range m.changes {
		ch := &m.changes[i]
		rows[i] = model.RowDiff{Missing: len(ch.new) - len(ch.gone), Changed: len(ch.gone), Extra: len(ch.only) + ch.more, Unsaved: ch.more, Rows: ch.new}
		for _, row := range ch.new {
			rows[i].Keys = append(rows[i].Keys, ch.keyFrom(row))
		}
	}
	text, err = m.text()
	return rows, text, err
}

// repairTx is one transaction of Mend.
type repairTx struct {
	RepairCounts
	ss       *session
	position string
	want     []model.Chunk
	surplus  ExtraRowPolicy
	looks    bool // and changes nothing
	inTheWay error
	changes  []rangeDiff
}

// rangeDiff is what one range lacks, and has too much.
type rangeDiff struct {
	*tableLayout
	chunk     model.Chunk
	gone, new []model.Row
	only      []model.Row // that stay here, and the primary does not have
	more      int         // of these, which were not read
}

func (m *repairTx) compare(ctx context.Context) error {
	if err := m.ss.beginSnapshot(ctx); err != nil {
		return err
	}
	var l *tableLayout
	for _, c := range m.want {
		var err error
		if l, err = m.ss.reuseOrReadLayout(ctx, l, c.TableName, c.Hash); err != nil {
			return err
		}
		if l.columnSignature != c.ColumnSignature {
			return fmt.Errorf("%s has different columns on the primary", c.TableName)
		}
		own, more, err := m.own(ctx, l, c)
		if err != nil {
			return err
		}
		ch := rangeDiff{tableLayout: l, chunk: c, more: more, gone: without(own, c.Data), new: without(c.Data, own)}
		if m.surplus == KeepExtra {
			ch.keepSurplus()
		}
		if err := m.writable(ctx, &ch); err != nil {
			return err
		}
		m.changes = append(m.changes, ch)
		m.Removed, m.Added = m.Removed+len(ch.gone), m.Added+len(ch.new)
	}
	return m.ss.exec(ctx, changeTimeout, "end the snapshot", "ROLLBACK")
}

// Of a range with more than fewSurplus rows that the replica keeps, only those are read that have
// one of the primary's keys, up to manyKeys: the others may be an archive.
const (
	fewSurplus = 1000
	manyKeys   = 200
)

// own are the replica's rows of a range, and how many more it has.
func (m *repairTx) own(ctx context.Context, l *tableLayout, c model.Chunk) (rows []model.Row, more int, err error) {
	n := 0
	if m.surplus == KeepExtra && len(l.key) > 0 && len(c.Data) <= manyKeys {
		if n, err = m.ss.countRowsUpTo(ctx, l, c, len(c.Data)+maxExtraRows); err != nil {
			return nil, 0, err
		}
	}
	if n <= len(c.Data)+fewSurplus {
		rows, err = m.ss.data(ctx, localChunkTimeout, l, c.After, c.Upto)
		return rows, 0, err
	}
	keys := make([]string, len(c.Data))
	for i, row := range c.Data {
		if keys[i], err = l.is(row); err != nil {
			return nil, 0, err
		}
	}
	if len(keys) > 0 {
		rows, err = m.ss.rowsOf(ctx, localChunkTimeout, l, l.fromClause()+" WHERE "+strings.Join(keys, " OR "))
	}
	return rows, n - len(rows), err
}

// writable refuses what a statement would not write as it is.
func (m *repairTx) writable(ctx context.Context, ch *rangeDiff) error {
	if m.looks || len(ch.gone)+len(ch.new) == 0 {
		return nil
	}
	if err := ch.faithful(ch.new); err != nil {
		return err
	}
	return m.ss.mustTakeSQL(ctx, ch.tableLayout)
}

// keepSurplus leaves those alone whose keys the primary does not have.
func (ch *rangeDiff) keepSurplus() {
	there := map[string]bool{}
	for _, r := range ch.new {
		there[fmt.Sprintf("%q", ch.keyFrom(r))] = true
	}
	gone := ch.gone
	ch.gone = nil
	for _, r := range gone {
		if there[fmt.Sprintf("%q", ch.keyFrom(r))] {
			ch.gone = append(ch.gone, r)
		} else {
			ch.only = append(ch.only, r)
		}
	}
}

// without are the rows of a that b lacks.
func without(a, b []model.Row) (out []model.Row) {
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

func (m *repairTx) keep(record func(rows RepairCounts, text string) error) error {
	text, err := m.text()
	if err != nil {
		return err
	}
	return record(m.RepairCounts, text)
}
