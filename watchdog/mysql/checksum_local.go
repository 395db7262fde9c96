package mysql

import (
	"context"
	"fmt"

	"resilver/watchdog/model"
)

// ChecksumChunks reads the same chunks in a copy, or in a replica.
func (s *Server) ChecksumChunks(ctx context.Context, chunks []model.Chunk) ([]model.Chunk, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	defer ss.disconnect()
	if err := ss.mayCompare(ctx); err != nil {
		return nil, err
	}
	if err := ss.beginSnapshot(ctx); err != nil {
		return nil, err
	}
	var out []model.Chunk
	var l *tableLayout
	for _, c := range chunks {
		if l == nil || l.TableName != c.TableName || l.hash != c.Hash {
			if l, err = ss.layoutOf(ctx, c.TableName, c.Hash); err != nil && !missing(err) {
				return nil, err
			}
		}
		own := model.Chunk{TableName: c.TableName, After: c.After, Upto: c.Upto, Rows: -1}
		switch {
		case l == nil: // no such table
		case l.shape != c.ColumnSignature:
			own.Rows, own.ColumnSignature = 0, l.shape // another table altogether, and perhaps without that key
		default:
			if own, err = ss.ownSum(ctx, l, c); err != nil {
				return nil, err
			}
		}
		out = append(out, own)
	}
	return out, nil
}

// manyRows are so many more than the primary has in a range that they are not read.
const manyRows = 100_000

// ownSum is the sum of the same range here. At the ends of a table a replica may have whatever
// was ever deleted at the primary alone: an archive.
func (ss *session) ownSum(ctx context.Context, l *tableLayout, c model.Chunk) (model.Chunk, error) {
	if len(l.key) > 0 && (c.After == nil || c.Upto == nil) {
		n, err := ss.countTo(ctx, l, c, int(c.Rows)+manyRows)
		if err != nil {
			return c, err
		}
		if n == int(c.Rows)+manyRows {
			c.Rows, c.Sum = model.TooManyRows, ""
			return c, nil
		}
	}
	return ss.sum(ctx, copyLimit, l, c.After, c.Upto)
}

// countTo counts the rows of a range, up to most.
func (ss *session) countTo(ctx context.Context, l *tableLayout, c model.Chunk, most int) (int, error) {
	from, err := l.where(c.After, c.Upto)
	if err != nil {
		return 0, err
	}
	rows, err := ss.within(ctx, copyLimit, "count rows of "+l.String(), fmt.Sprintf("SELECT COUNT(*) AS n FROM (SELECT 1%s LIMIT %d) AS counted", from, most))
	if err != nil {
		return 0, err
	}
	return rows[0].int("n"), rows[0].err()
}
