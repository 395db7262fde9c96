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
	if err := ss.checkCanCompare(ctx); err != nil {
		return nil, err
	}
	if err := ss.beginSnapshot(ctx); err != nil {
		return nil, err
	}
	if err := ss.keepSavepoint(ctx); err != nil {
		return nil, err
	}
	layouts, err := ss.readChunkLayouts(ctx, chunks)
	if err != nil {
		return nil, err
	}
	var out []model.Chunk
	for i, c := range chunks {
		l := layouts[i]
		own := model.Chunk{TableName: c.TableName, After: c.After, Upto: c.Upto, Rows: -1}
		switch {
		case l == nil: // no such table
		case l.columnSignature != c.ColumnSignature:
			own.Rows, own.ColumnSignature = 0, l.columnSignature // another table altogether, and perhaps without that key
		default:
			if own, err = ss.checksumLocalChunk(ctx, l, c); err != nil {
				return nil, err
			}
		}
		out = append(out, own)
	}
	return out, nil
}

// SampleChunks computes the checksums of small chunks over and over, each time on the latest committed rows, and
// passes them to record with the chunk's index until record returns false. It skips tables that this server lacks or
// has with other columns, and returns at once if there are no others.
func (s *Server) SampleChunks(ctx context.Context, chunks []model.Chunk, record func(index int, sample model.Chunk) (more bool)) error {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.disconnect() // reading layouts changes a session variable
	layouts, err := ss.readChunkLayouts(ctx, chunks)
	if err != nil {
		return err
	}

	query := func(what, text string) (resultSet, error) { return ss.queryWithin(ctx, chunkTimeout, what, text) }
	for sampled := true; sampled; {
		sampled = false
		for i, c := range chunks {
			if layouts[i] == nil || layouts[i].columnSignature != c.ColumnSignature {
				continue
			}
			sample, err := layouts[i].checksum(c.After, c.Upto, query)
			if err != nil || !record(i, sample) {
				return err
			}
			sampled = true
		}
	}
	return nil
}

// readChunkLayouts returns the layout of each chunk's table, or nil if this server lacks the table.
func (ss *session) readChunkLayouts(ctx context.Context, chunks []model.Chunk) ([]*tableLayout, error) {
	tables := make([]model.TableName, len(chunks))
	for i, c := range chunks {
		tables[i] = c.TableName
	}

	layouts := make([]*tableLayout, len(chunks))
	var reader *layoutReader
	for i, c := range chunks {
		if reader == nil || reader.hash != c.Hash {
			reader = ss.newLayoutReader(c.Hash)
		}
		var err error
		if layouts[i], err = reader.read(ctx, c.TableName, tables[i:]); err != nil && !isNoSuchTable(err) {
			return nil, err
		}
	}
	return layouts, nil
}

// maxExtraRows are so many more than the primary has in a range that they are not read.
const maxExtraRows = 100_000

// checksumLocalChunk is the sum of the same range here. At the ends of a table a replica may have whatever
// was ever deleted at the primary alone: an archive.
func (ss *session) checksumLocalChunk(ctx context.Context, l *tableLayout, c model.Chunk) (model.Chunk, error) {
	if len(l.key) > 0 && (c.After == nil || c.Upto == nil) {
		n, err := ss.countRowsUpTo(ctx, l, c, int(c.Rows)+maxExtraRows)
		if err != nil {
			return c, err
		}
		if n == int(c.Rows)+maxExtraRows {
			c.Rows, c.Sum = model.TooManyRows, ""
			return c, nil
		}
	}
	return ss.checksumChunk(ctx, localChunkTimeout, l, c.After, c.Upto)
}

// countRowsUpTo counts the rows of a range, up to most.
func (ss *session) countRowsUpTo(ctx context.Context, l *tableLayout, c model.Chunk, most int) (int, error) {
	from, err := l.fromRangeClause(c.After, c.Upto)
	if err != nil {
		return 0, err
	}
	rows, err := ss.within(ctx, localChunkTimeout, "count rows of "+l.String(), fmt.Sprintf("SELECT COUNT(*) AS n FROM (SELECT 1%s LIMIT %d) AS counted", from, most))
	if err != nil {
		return 0, err
	}
	return rows[0].int("n"), rows[0].err()
}
