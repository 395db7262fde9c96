package mysql

import (
	"context"
	"fmt"

	"resilver/watchdog/model"
)

// ChecksumChunks computes this server's checksums for the chunks (ranges of rows) that the primary has reported, all in
// one snapshot. This server is a replica, or a temporary mysqld that runs on a clone. If it lacks a chunk's table, that
// chunk's result has Rows set to -1.
func (s *Server) ChecksumChunks(ctx context.Context, chunks []model.Chunk) ([]model.Chunk, error) {
	ss, err := s.sessionWithCurrentGrants(ctx)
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
	if err := ss.setSharedSavepoint(ctx); err != nil {
		return nil, err
	}
	layouts, err := ss.readChunkLayouts(ctx, chunks)
	if err != nil {
		return nil, err
	}

	var results []model.Chunk
	for i, chunk := range chunks {
		layout := layouts[i]
		local := model.Chunk{TableName: chunk.TableName, After: chunk.After, Upto: chunk.Upto}
		switch {
		case layout == nil:
			local.Rows = -1
		case layout.columnSignature != chunk.ColumnSignature:
			// The table has other columns here and may lack the chunk's key, so its rows are not read.
			local.ColumnSignature = layout.columnSignature
		default:
			if local, err = ss.checksumLocalChunk(ctx, layout, chunk); err != nil {
				return nil, err
			}
		}
		results = append(results, local)
	}
	return results, nil
}

// SampleChunks computes the checksums of small chunks (ranges of rows) over and over, each time on the latest committed
// rows. The record callback receives each result and the chunk's index, and returns false to stop. A chunk is skipped
// if its table is missing on this server or has different columns here. If all chunks are skipped, SampleChunks returns
// at once.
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
		for i, chunk := range chunks {
			if layouts[i] == nil || layouts[i].columnSignature != chunk.ColumnSignature {
				continue
			}
			sample, err := layouts[i].checksum(chunk.After, chunk.Upto, query)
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
	for i, chunk := range chunks {
		tables[i] = chunk.TableName
	}

	layouts := make([]*tableLayout, len(chunks))
	reader := ss.newLayoutReader()
	for i, chunk := range chunks {
		layout, err := reader.read(ctx, chunk.TableName, tables[i:])
		if err != nil && !isNoSuchTable(err) {
			return nil, err
		}
		layouts[i] = layout
	}
	return layouts, nil
}

// maxExtraRows limits how many more rows than the primary this server may have in an open-ended chunk. From that number
// on, the chunk's checksum is not computed.
const maxExtraRows = 100_000

// checksumLocalChunk computes this server's checksum for the key range of a chunk that the primary has reported.
//
// The first and last chunks of a table are open-ended. A replica that serves as an archive keeps the rows that the
// primary has deleted, and all of them may fall into such a chunk. If an open-ended chunk has at least maxExtraRows
// more rows here than on the primary, it gets no checksum, and its Rows is model.TooManyRows.
func (ss *session) checksumLocalChunk(ctx context.Context, layout *tableLayout, chunk model.Chunk) (model.Chunk, error) {
	openEnded := chunk.After == nil || chunk.Upto == nil
	if len(layout.key) > 0 && openEnded {
		limit := int(chunk.Rows) + maxExtraRows
		count, err := ss.countRowsUpTo(ctx, layout, chunk, limit)
		if err != nil {
			return chunk, err
		}
		if count == limit {
			chunk.Rows = model.TooManyRows
			chunk.Sum = ""
			return chunk, nil
		}
	}

	return ss.checksumChunk(ctx, localChunkTimeout, layout, chunk.After, chunk.Upto)
}

// countRowsUpTo counts the rows in a chunk's key range, and stops counting at limit.
func (ss *session) countRowsUpTo(ctx context.Context, layout *tableLayout, chunk model.Chunk, limit int) (int, error) {
	from, err := layout.fromRangeClause(chunk.After, chunk.Upto)
	if err != nil {
		return 0, err
	}
	rows, err := ss.queryInSnapshot(ctx, localChunkTimeout, "count rows of "+layout.String(),
		fmt.Sprintf("SELECT COUNT(*) AS n FROM (SELECT 1%s LIMIT %d) AS counted", from, limit))
	if err != nil {
		return 0, err
	}
	return rows[0].int("n"), rows[0].err()
}
