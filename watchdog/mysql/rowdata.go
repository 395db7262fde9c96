package mysql

import (
	"context"
	"fmt"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// These constants limit the row data in one response to a checksum request.
const (
	batchTargetBytes  = 4 << 20 // no further range is started once the response is larger
	maxChunkDataBytes = 8 << 20 // for a single chunk
)

// checkCopyable returns an error if the table's rows cannot be copied to another server.
func (l *tableLayout) checkCopyable() error {
	if len(l.key) == 0 {
		return fmt.Errorf("%s has no primary key usable for chunking", l.TableName)
	}
	if len(l.columns) == 0 {
		return fmt.Errorf("%s has only generated columns", l.TableName)
	}
	for _, col := range l.columns {
		if col.kind == kindUnknown {
			return fmt.Errorf("%s has a column %s of an unsupported type", l.TableName, col.name)
		}
	}
	return nil
}

// readRange reads the rows of a primary key range, in key order. The lower bound (after) is exclusive, and the upper
// bound (upto) is inclusive. A nil bound means no limit.
func (ss *session) readRange(ctx context.Context, timeout time.Duration, layout *tableLayout, after, upto model.Key) ([]model.Row, error) {
	if err := layout.checkCopyable(); err != nil {
		return nil, err
	}
	from, err := layout.fromRangeClause(after, upto)
	if err != nil {
		return nil, err
	}
	return ss.readTableRows(ctx, timeout, layout, from)
}

// readTableRows reads rows of a table in key order. fromWhere holds the query's FROM and WHERE clauses. It checks the
// rows' size first, and returns model.ErrChunkTooLarge if they would exceed maxChunkDataBytes.
func (ss *session) readTableRows(ctx context.Context, timeout time.Duration, layout *tableLayout, fromWhere string) ([]model.Row, error) {
	what := "read rows of " + layout.String()
	var selectList, lengths []string
	for i, col := range layout.columns {
		selectList = append(selectList, fmt.Sprintf("%s AS c%d", col.selectExpr(), i))
		lengths = append(lengths, "COALESCE(LENGTH("+quote.Identifier(col.name)+"), 0)")
	}

	total, err := ss.queryInSnapshot(ctx, timeout, what, "SELECT COALESCE(SUM("+strings.Join(lengths, " + ")+"), 0) AS size"+fromWhere)
	if err != nil {
		return nil, err
	}
	size := total[0].int("size")
	if 2*size > maxChunkDataBytes || total.err() != nil { // hexadecimal encoding doubles the size
		return nil, fmt.Errorf("%s: %w: %d bytes", what, model.ErrChunkTooLarge, size)
	}

	result, err := ss.queryInSnapshot(ctx, timeout, what, "SELECT "+strings.Join(selectList, ", ")+fromWhere+" ORDER BY "+layout.ascendingOrder())
	if err != nil {
		return nil, err
	}

	rows := make([]model.Row, 0, len(result))
	for _, r := range result {
		row := make(model.Row, len(layout.columns))
		for i := range layout.columns {
			if alias := fmt.Sprintf("c%d", i); !r.isNull(alias) {
				row[i] = new(r.text(alias))
			}
		}
		rows = append(rows, row)
	}
	return rows, result.err()
}

// totalChunkSize returns the sum of the chunks' sizes in bytes.
func totalChunkSize(chunks []model.Chunk) (bytes int) {
	for i := range chunks {
		bytes += chunks[i].Size()
	}
	return bytes
}
