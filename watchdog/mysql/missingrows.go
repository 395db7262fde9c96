package mysql

import (
	"context"
	"fmt"
	"slices"

	"resilver/watchdog/model"
)

// InsertMissingRows adds the last row of each range as the primary has it, where this replica lacks it,
// in one transaction that is in no binary log. A range that does not end with a row there
// is an error: then the primary has it no more.
func (s *Server) InsertMissingRows(ctx context.Context, want []model.Chunk, record func(rows RepairCounts, text string) error) (RepairCounts, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return RepairCounts{}, err
	}
	defer ss.disconnect()
	m := repairTx{ss: ss}
	if err = m.last(ctx, want); err == nil {
		err = m.keep(record)
	}
	if err == nil {
		err = ss.unlogged(ctx, nil, func(ctx context.Context) error { return m.all(ctx, m.add) })
	}
	return m.RepairCounts, wrapError("add rows", err)
}

// last takes in the rows that are to be added.
func (m *repairTx) last(ctx context.Context, want []model.Chunk) error {
	for _, c := range want {
		l, err := m.ss.readLayout(ctx, c.TableName, c.Hash)
		if err != nil {
			return err
		}
		if err := m.ss.mustTakeSQL(ctx, l); err != nil {
			return err
		}
		if l.columnSignature != c.ColumnSignature || len(c.Data) == 0 || !slices.Equal(l.keyFrom(c.Data[len(c.Data)-1]), c.Upto) {
			return fmt.Errorf("a partially logged row of %s no longer exists on the primary", c.TableName)
		}
		ch := rangeDiff{tableLayout: l, chunk: c, new: c.Data[len(c.Data)-1:]}
		if err := l.faithful(ch.new); err != nil {
			return err
		}
		m.changes, m.Added = append(m.changes, ch), m.Added+1
	}
	return nil
}

// keyFrom is a row's key, nil where that is not whole.
func (l *tableLayout) keyFrom(row model.Row) (key model.Key) {
	for _, k := range l.key {
		i := slices.IndexFunc(l.columns, func(c column) bool { return c.name == k.name })
		if i < 0 || i >= len(row) || row[i] == nil {
			return nil
		}
		key = append(key, *row[i])
	}
	return key
}
