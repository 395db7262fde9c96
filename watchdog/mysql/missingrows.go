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
	if err = m.collectLastRows(ctx, want); err == nil {
		err = m.recordChanges(record)
	}
	if err == nil {
		err = ss.inUnloggedTransaction(ctx, nil, func(ctx context.Context) error { return m.forEachRange(ctx, m.insertRows) })
	}
	return m.RepairCounts, wrapError("add rows", err)
}

// collectLastRows takes in the rows that are to be added.
func (m *repairTx) collectLastRows(ctx context.Context, want []model.Chunk) error {
	for _, c := range want {
		l, err := m.ss.readLayout(ctx, c.TableName, c.Hash)
		if err != nil {
			return err
		}
		if err := m.ss.checkWritableBySQL(ctx, l); err != nil {
			return err
		}
		if l.columnSignature != c.ColumnSignature || len(c.Data) == 0 || !slices.Equal(l.keyOf(c.Data[len(c.Data)-1]), c.Upto) {
			return fmt.Errorf("a partially logged row of %s no longer exists on the primary", c.TableName)
		}
		ch := rangeDiff{tableLayout: l, chunk: c, toAdd: c.Data[len(c.Data)-1:]}
		if err := l.checkLossless(ch.toAdd); err != nil {
			return err
		}
		m.diffs, m.Added = append(m.diffs, ch), m.Added+1
	}
	return nil
}

// keyOf is a row's key, nil where that is not whole.
func (l *tableLayout) keyOf(row model.Row) (key model.Key) {
	for _, k := range l.key {
		i := slices.IndexFunc(l.columns, func(c column) bool { return c.name == k.name })
		if i < 0 || i >= len(row) || row[i] == nil {
			return nil
		}
		key = append(key, *row[i])
	}
	return key
}
