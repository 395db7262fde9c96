package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/watchdog/model"
)

// ErrNotEqual means that rows were written as they should be, and are not the same
// afterwards. Nothing was changed.
var ErrNotEqual = errors.New("the rows would still differ after the repair")

// Mended says how many rows were changed.
type Mended struct {
	Removed int `json:"removed"`
	Added   int `json:"added"`
}

// Surplus says what becomes of rows that only the replica has.
type Surplus bool

// What becomes of them: they stay, unless somebody has asked for more.
const (
	KeepSurplus   Surplus = false
	RemoveSurplus Surplus = true
)

// ErrInTheWay means that a row which only the replica has, and keeps, has the same value in a
// unique key as one that it lacks. Ranges without such a row were repaired.
var ErrInTheWay = errors.New("an extra row on the replica conflicts on a unique key")

// Mend gives ranges of a replica, which stands at a position, the rows that the primary has
// there, in one transaction that is in no binary log. It first hands record what it will
// remove and add, as statements. read_only stays on. Where rows of other ranges are in the
// way nothing is added yet, and these ranges are to be asked for once more.
func (s *Server) Mend(ctx context.Context, position string, want []model.Chunk, surplus Surplus, record func(rows Mended, text string) error) (Mended, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return Mended{}, err
	}
	defer ss.drop() // with its settings, and what it has not committed
	m := mending{ss: ss, position: position, want: want, surplus: surplus}
	err = m.compare(ctx)
	if err == nil && m.Removed+m.Added > 0 {
		err = m.keep(record)
	}
	if err == nil && m.Removed+m.Added > 0 {
		err = m.write(ctx)
	}
	if err == nil && m.inTheWay != nil {
		err = fmt.Errorf("%w: %w", ErrInTheWay, m.inTheWay)
	}
	return m.Mended, named("repair rows", err)
}

// Hold says how the rows of each range differ from the primary's, with both as statements.
// Nothing is changed.
func (s *Server) Hold(ctx context.Context, want []model.Chunk) (rows []model.RowsDiffer, text string, err error) {
	ss, err := s.session(ctx)
	if err != nil {
		return rows, "", err
	}
	defer ss.drop()
	m := mending{ss: ss, want: want, surplus: KeepSurplus, looks: true}
	if err := m.compare(ctx); err != nil {
		return rows, "", named("compare rows", err)
	}
	rows = make([]model.RowsDiffer, len(m.changes))
	for i := range m.changes {
		ch := &m.changes[i]
		rows[i] = model.RowsDiffer{Missing: len(ch.new) - len(ch.gone), Other: len(ch.gone), Surplus: len(ch.only) + ch.more, Unread: ch.more, Rows: ch.new}
		for _, row := range ch.new {
			rows[i].Keys = append(rows[i].Keys, ch.keyFrom(row))
		}
	}
	text, err = m.text()
	return rows, text, err
}

// mending is one transaction of Mend.
type mending struct {
	Mended
	ss       *session
	position string
	want     []model.Chunk
	surplus  Surplus
	looks    bool // and changes nothing
	inTheWay error
	changes  []change
}

// change is what one range lacks, and has too much.
type change struct {
	*layout
	chunk     model.Chunk
	gone, new []model.Row
	only      []model.Row // that stay here, and the primary does not have
	more      int         // of these, which were not read
}

func (m *mending) compare(ctx context.Context) error {
	if err := m.ss.beginSnapshot(ctx); err != nil {
		return err
	}
	var l *layout
	for _, c := range m.want {
		var err error
		if l, err = m.ss.layoutAfter(ctx, l, c.TableName, c.Hash); err != nil {
			return err
		}
		if l.shape != c.Shape {
			return fmt.Errorf("%s has different columns on the primary", c.TableName)
		}
		own, more, err := m.own(ctx, l, c)
		if err != nil {
			return err
		}
		ch := change{layout: l, chunk: c, more: more, gone: without(own, c.Data), new: without(c.Data, own)}
		if m.surplus == KeepSurplus {
			ch.keepSurplus()
		}
		if err := m.writable(ctx, &ch); err != nil {
			return err
		}
		m.changes = append(m.changes, ch)
		m.Removed, m.Added = m.Removed+len(ch.gone), m.Added+len(ch.new)
	}
	return m.ss.exec(ctx, closeLimit, "end the snapshot", "ROLLBACK")
}

// Of a range with more than fewSurplus rows that the replica keeps, only those are read that have
// one of the primary's keys, up to manyKeys: the others may be an archive.
const (
	fewSurplus = 1000
	manyKeys   = 200
)

// own are the replica's rows of a range, and how many more it has.
func (m *mending) own(ctx context.Context, l *layout, c model.Chunk) (rows []model.Row, more int, err error) {
	n := 0
	if m.surplus == KeepSurplus && len(l.key) > 0 && len(c.Data) <= manyKeys {
		if n, err = m.ss.countTo(ctx, l, c, len(c.Data)+manyRows); err != nil {
			return nil, 0, err
		}
	}
	if n <= len(c.Data)+fewSurplus {
		rows, err = m.ss.data(ctx, copyLimit, l, c.After, c.Upto)
		return rows, 0, err
	}
	keys := make([]string, len(c.Data))
	for i, row := range c.Data {
		if keys[i], err = l.is(row); err != nil {
			return nil, 0, err
		}
	}
	if len(keys) > 0 {
		rows, err = m.ss.rowsOf(ctx, copyLimit, l, l.from()+" WHERE "+strings.Join(keys, " OR "))
	}
	return rows, n - len(rows), err
}

// writable refuses what a statement would not write as it is.
func (m *mending) writable(ctx context.Context, ch *change) error {
	if m.looks || len(ch.gone)+len(ch.new) == 0 {
		return nil
	}
	if err := ch.faithful(ch.new); err != nil {
		return err
	}
	return m.ss.mustTakeSQL(ctx, ch.layout)
}

// keepSurplus leaves those alone whose keys the primary does not have.
func (ch *change) keepSurplus() {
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

func (m *mending) keep(record func(rows Mended, text string) error) error {
	text, err := m.text()
	if err != nil {
		return err
	}
	return record(m.Mended, text)
}
