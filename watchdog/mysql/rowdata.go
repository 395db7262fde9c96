package mysql

import (
	"context"
	"fmt"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// How much of rows one answer holds, in bytes: no walk is begun after the one, and no
// chunk may have more than the other.
const (
	batchTargetBytes  = 4 << 20
	maxChunkDataBytes = 8 << 20
)

// checkCopyable says why the rows of a table cannot be carried over.
func (l *tableLayout) checkCopyable() error {
	if len(l.key) == 0 {
		return fmt.Errorf("%s has no primary key usable for chunking", l.TableName)
	}
	for _, c := range l.columns {
		if c.kind == kindUnknown {
			return fmt.Errorf("%s has a column %s of an unsupported type", l.TableName, c.name)
		}
	}
	return nil
}

// readRange reads the rows of a range.
func (ss *session) readRange(ctx context.Context, limit time.Duration, l *tableLayout, after, upto model.Key) ([]model.Row, error) {
	if err := l.checkCopyable(); err != nil {
		return nil, err
	}
	from, err := l.fromRangeClause(after, upto)
	if err != nil {
		return nil, err
	}
	return ss.readTableRows(ctx, limit, l, from)
}

// readTableRows reads the rows of a table that from names.
func (ss *session) readTableRows(ctx context.Context, limit time.Duration, l *tableLayout, from string) ([]model.Row, error) {
	var reads, lengths []string
	for i, c := range l.columns {
		reads = append(reads, fmt.Sprintf("%s AS c%d", c.selectExpr(), i))
		lengths = append(lengths, "COALESCE(LENGTH("+quote.Identifier(c.name)+"), 0)")
	}
	what := "read rows of " + l.String()
	size, err := ss.queryInSnapshot(ctx, limit, what, "SELECT COALESCE(SUM("+strings.Join(lengths, " + ")+"), 0) AS size"+from)
	if err != nil {
		return nil, err
	}
	if n := size[0].int("size"); 2*n > maxChunkDataBytes || size.err() != nil { // as digits they take twice the room
		return nil, fmt.Errorf("%s: %w: %d bytes", what, model.ErrChunkTooLarge, n)
	}
	rows, err := ss.queryInSnapshot(ctx, limit, what, "SELECT "+strings.Join(reads, ", ")+from+" ORDER BY "+l.ascendingOrder())
	if err != nil {
		return nil, err
	}
	out := make([]model.Row, 0, len(rows))
	for _, r := range rows {
		row := make(model.Row, len(l.columns))
		for i := range l.columns {
			if name := fmt.Sprintf("c%d", i); !r.isNull(name) {
				row[i] = new(r.text(name))
			}
		}
		out = append(out, row)
	}
	return out, rows.err()
}

func totalChunkSize(chunks []model.Chunk) (n int) {
	for i := range chunks {
		n += chunks[i].Size()
	}
	return n
}
