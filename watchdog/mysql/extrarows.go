package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// extraRowsPageSize is how many rows DumpExtraRows reads at a time.
const extraRowsPageSize = 1000

// DumpExtraRows finds the rows that this server has and the primary lacks, within the key ranges of the primary's
// chunks. The write callback receives them in batches, as statements that would insert them on the primary.
// DumpExtraRows changes nothing.
func (s *Server) DumpExtraRows(ctx context.Context, primaryChunks []model.Chunk, write func(rows int, text string) error) error {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.disconnect() // also ends the snapshot
	if err := ss.beginSnapshot(ctx); err != nil {
		return err
	}

	var layout *tableLayout
	for _, chunk := range primaryChunks {
		if layout, err = ss.reuseOrReadLayout(ctx, layout, chunk.TableName); err != nil {
			return err
		}
		if layout.columnSignature != chunk.ColumnSignature {
			return fmt.Errorf("%s has different columns on the primary", chunk.TableName)
		}
		if err := ss.dumpExtraRowsOfChunk(ctx, layout, chunk, write); err != nil {
			return fmt.Errorf("read the extra rows of %s: %w", chunk.TableName, err)
		}
	}
	return nil
}

// LastKey returns the primary key of a table's last row, or nil if the table is empty.
func (s *Server) LastKey(ctx context.Context, table model.TableName) (model.Key, error) {
	return inSession(ctx, s, func(ss *session) (model.Key, error) {
		layout, err := ss.readLayout(ctx, table)
		if err != nil {
			return nil, err
		}
		if err := layout.checkCopyable(); err != nil {
			return nil, err
		}

		rows, err := ss.query(ctx, "find the last row of "+layout.String(),
			"SELECT "+layout.keySelectList()+layout.fromClause()+" ORDER BY "+layout.descendingOrder()+" LIMIT 1")
		if err != nil || len(rows) == 0 {
			return nil, err
		}
		return layout.scanKey(rows[0])
	})
}

// dumpExtraRowsOfChunk finds the rows that this server has in the key range of one of the primary's chunks, but whose
// keys the primary lacks. It reads the range page by page. The write callback receives each page's extra rows as INSERT
// statements.
func (ss *session) dumpExtraRowsOfChunk(ctx context.Context, layout *tableLayout, chunk model.Chunk,
	write func(rows int, text string) error,
) error {
	keyText := func(row model.Row) string { return fmt.Sprintf("%q", layout.keyOf(row)) }
	onPrimary := map[string]bool{}
	for _, row := range chunk.Data {
		onPrimary[keyText(row)] = true
	}

	paging := *layout
	paging.chunkRows = min(layout.chunkRows, extraRowsPageSize)
	after := chunk.After
	for {
		upto, err := ss.findChunkEnd(ctx, &paging, after, chunk.Upto)
		if err != nil {
			return err
		}
		isLastPage := upto == nil
		if isLastPage {
			upto = chunk.Upto
		}

		rows, err := ss.readRange(ctx, localChunkTimeout, layout, after, upto)
		if errors.Is(err, model.ErrChunkTooLarge) && paging.chunkRows > 1 {
			paging.chunkRows = (paging.chunkRows + 9) / 10 // retry with a tenth of the rows
			continue
		}
		if err != nil {
			return err
		}

		extra := slices.DeleteFunc(rows, func(row model.Row) bool { return onPrimary[keyText(row)] })
		if err := writeInsertStatements(layout, extra, write); err != nil || isLastPage {
			return err
		}
		after = upto
	}
}

// writeInsertStatements builds an SQL script that would insert the rows on the primary, and passes the row count and
// the script to the write callback. It does nothing if there are no rows.
func writeInsertStatements(layout *tableLayout, rows []model.Row, write func(rows int, text string) error) error {
	if len(rows) == 0 {
		return nil
	}

	var script strings.Builder
	for _, row := range rows {
		insert, err := layout.insertIfAbsentSQL(row)
		if err != nil {
			return err
		}
		script.WriteString(insert)
	}
	return write(len(rows), script.String())
}
