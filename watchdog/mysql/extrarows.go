package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// extraRowsPageSize is how many rows are read at a time of those that may be here alone.
const extraRowsPageSize = 1000

// DumpExtraRows hands write the rows of ranges whose keys the primary's answer does not have, as
// statements that give them to it, a few at a time. Nothing is changed.
func (s *Server) DumpExtraRows(ctx context.Context, there []model.Chunk, write func(rows int, text string) error) error {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.disconnect() // with its snapshot
	if err := ss.beginSnapshot(ctx); err != nil {
		return err
	}
	var l *tableLayout
	for _, c := range there {
		if l, err = ss.reuseOrReadLayout(ctx, l, c.TableName, c.Hash); err != nil {
			return err
		}
		if l.columnSignature != c.ColumnSignature {
			return fmt.Errorf("%s has different columns on the primary", c.TableName)
		}
		if err := ss.dumpExtraRowsOfChunk(ctx, l, c, write); err != nil {
			return fmt.Errorf("read the extra rows of %s: %w", c.TableName, err)
		}
	}
	return nil
}

// LastKey is that of the last row of a table, nil where it has none.
func (s *Server) LastKey(ctx context.Context, t model.TableName) (model.Key, error) {
	return inSession(ctx, s, func(ss *session) (model.Key, error) {
		l, err := ss.readLayout(ctx, t, model.HashCRC)
		if err == nil {
			err = l.writable()
		}
		if err != nil {
			return nil, err
		}
		rows, err := ss.query(ctx, "find the last row of "+l.String(),
			"SELECT "+l.keySelectList()+l.fromClause()+" ORDER BY "+l.joinKeyColumns(func(_ int, k column) string { return quote.Identifier(k.name) + " DESC" })+" LIMIT 1")
		if err != nil || len(rows) == 0 {
			return nil, err
		}
		return l.scanKey(rows[0])
	})
}

// dumpExtraRowsOfChunk goes along a range by the replica's own keys.
func (ss *session) dumpExtraRowsOfChunk(ctx context.Context, l *tableLayout, c model.Chunk, write func(int, string) error) error {
	there := map[string]bool{}
	for _, row := range c.Data {
		there[fmt.Sprintf("%q", l.keyFrom(row))] = true
	}
	paged := *l
	paged.chunkRows = min(l.chunkRows, extraRowsPageSize)
	for after, last := c.After, false; !last; {
		upto, err := ss.findChunkEnd(ctx, &paged, after, c.Upto)
		if err != nil {
			return err
		}
		if last = upto == nil; last {
			upto = c.Upto
		}
		rows, err := ss.data(ctx, localChunkTimeout, l, after, upto)
		if errors.Is(err, model.ErrChunkTooLarge) && paged.chunkRows > 1 {
			paged.chunkRows, last = (paged.chunkRows+9)/10, false
			continue
		}
		if err != nil {
			return err
		}
		var text strings.Builder
		n := 0
		for _, row := range rows {
			if there[fmt.Sprintf("%q", l.keyFrom(row))] {
				continue
			}
			one, err := l.gives(row)
			if err != nil {
				return err
			}
			text.WriteString(one)
			n++
		}
		if n > 0 {
			if err := write(n, text.String()); err != nil {
				return err
			}
		}
		after = upto
	}
	return nil
}
