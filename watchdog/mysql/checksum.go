package mysql

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// A node is asked for chunks as of one position: it opens a snapshot that it
// knows the executed set of, and reads in it for a while only, so that the
// server need not keep old rows for long.
const (
	maxSnapshotAge    = time.Second     // no chunk is begun later in a snapshot
	chunkTimeout      = 8 * time.Second // of one chunk at the primary
	localChunkTimeout = 2 * time.Minute // of one chunk in a copy, whose server is small
	tinyRangeRows     = 200             // the most rows of a range that costs about as much as the statements that read it
	minAllowedPacket  = 1 << 20         // of max_allowed_packet: a row's columns, the long ones hashed, are put together
)

// errNoTable is a table that is not there, or no base table.
var errNoTable = errors.New("no such table")

// checkCanCompare refuses a session that would not see everything, or not in full.
func (ss *session) checkCanCompare(ctx context.Context) error {
	for _, right := range []string{"SELECT", "REFERENCES"} {
		if err := ss.requirePrivilege(ctx, right); err != nil {
			return fmt.Errorf("compare tables: %w; `resilver grants` prints the required GRANT statements", err)
		}
	}
	r, err := ss.one(ctx, "read max_allowed_packet", "SELECT @@SESSION.max_allowed_packet AS n")
	if err != nil {
		return err
	}
	if n := r.int("n"); r.err() == nil && n < minAllowedPacket {
		return fmt.Errorf("compare tables: max_allowed_packet is %d, too small for the rows; set it to at least %d", n, minAllowedPacket)
	}
	return r.err()
}

// Checksums reads the requested ranges in one snapshot, without locks, until the request's time is up. It always
// reads at least one chunk, and fails with model.ErrChunkTimeout if that one takes too long.
//
// On MySQL, a transaction that commits while the snapshot is taken may be in the snapshot but not yet in the reported
// position (2 of 40 snapshots at 150 commits a second, on 9.7.4). Callers must therefore confirm a difference.
func (s *Server) Checksums(ctx context.Context, request model.ChecksumRequest) (out model.Checksums, err error) {
	ss, err := s.session(ctx)
	if err != nil {
		return out, err
	}
	defer ss.disconnect() // which also ends the snapshot
	if err := ss.checkCanCompare(ctx); err != nil {
		return out, err
	}
	if request.RequirePrimary {
		if err := ss.mustBeReplica(ctx); !errors.Is(err, errPromoted) {
			return out, errors.Join(model.ErrNotPrimary, err)
		}
	}
	if request.AllowLaterPosition {
		if err = ss.beginSnapshot(ctx); err == nil {
			out.Position, err = ss.version.positionCoveringSnapshot(ctx, ss)
		}
	} else {
		out.Position, err = ss.snapshot(ctx)
	}
	if err == nil {
		err = ss.keepSavepoint(ctx)
	}
	if err != nil {
		return out, err
	}

	began := time.Now()
	err = ss.checksumRanges(ctx, request, &out)
	out.Seconds = time.Since(began).Seconds()
	return out, err
}

// checksumRanges appends the chunks of the requested ranges to out.
func (ss *session) checksumRanges(ctx context.Context, request model.ChecksumRequest, out *model.Checksums) error {
	span := maxSnapshotAge
	if request.MaxSeconds > 0 {
		span = min(span, time.Duration(request.MaxSeconds*float64(time.Second)))
	}
	deadline, limit := time.Now().Add(span), time.Now().Add(maxSnapshotAge)

	hash := request.Hash
	if hash != model.HashCRC && hash != model.HashLegacy { // a later release asks, and it also knows the first hash
		hash = ""
	}
	tables := make([]model.TableName, len(request.Ranges))
	for i, r := range request.Ranges {
		tables[i] = r.TableName
	}
	layouts := ss.newLayoutReader(hash)

	for i, r := range request.Ranges {
		started := time.Now()
		if i > 0 && (started.After(deadline) || started.After(limit)) || request.WithRows && sizeOf(out.Chunks) > dataEnough {
			return nil
		}

		// The first table is often a large one that takes the whole snapshot, so its layout is read alone.
		upcoming := tables[i:]
		if i == 0 {
			upcoming = nil
		}
		l, err := layouts.read(ctx, r.TableName, upcoming)
		finished, chunksBefore := false, len(out.Chunks)
		if err == nil {
			finished, err = ss.checksumRange(ctx, l, r, request, deadline, out)
		}
		if isNoSuchTable(err) { // dropped since
			finished, err = true, nil
		}
		if err != nil && ctx.Err() == nil && (i > 0 || len(out.Chunks) > 0) {
			return nil // the next request starts with this table, and gets the error if it persists
		}
		if err != nil || !finished {
			return err
		}
		out.RangesDone = i + 1

		// A short snapshot keeps chunks from being read twice. For tiny tables that costs less than reading the
		// remaining layouts again, so their time does not count.
		if added := out.Chunks[chunksBefore:]; len(added) == 1 && added[0].Rows <= tinyRangeRows {
			deadline = deadline.Add(time.Since(started))
		}
	}
	return nil
}

// isNoSuchTable says that a table has gone (ER_NO_SUCH_TABLE).
func isNoSuchTable(err error) bool { return errors.Is(err, errNoTable) || errno(err) == 1146 }

// checksumRange reads a range chunk by chunk until its end or the deadline, and reports whether it reached the end.
func (ss *session) checksumRange(ctx context.Context, l *tableLayout, w model.TableRange, order model.ChecksumRequest, deadline time.Time, out *model.Checksums) (through bool, err error) {
	if order.WithRows {
		if err := l.writable(); err != nil {
			return false, fmt.Errorf("%w: %w", model.ErrRowsNotRepairable, err)
		}
	}
	if order.MaxRows > 0 {
		l.chunkRows = min(l.chunkRows, order.MaxRows)
	}
	if len(l.key) == 0 {
		if w.After != nil || w.Upto != nil {
			return false, fmt.Errorf("%s has no primary key usable for chunking: %w", w.TableName, model.ErrPrimaryKeyChanged)
		}
		size, err := ss.readDataLength(ctx, l.TableName)
		large := size > maxKeylessTableBytes
		if err == nil && large {
			out.Skipped = append(out.Skipped, model.SkippedTable{Table: w.String(), Reason: reasonNoUsableKey})
		}
		if err != nil || large {
			return err == nil, err
		}
		w.SingleChunk = true
	}
	after := w.After
	if w.Random {
		if after, err = ss.randomChunkStart(ctx, l); err != nil {
			return false, err
		}
	}
	for {
		var upto model.Key
		if !w.SingleChunk {
			if upto, err = ss.findChunkEnd(ctx, l, after, w.Upto); err != nil {
				return false, err
			}
		}
		last := upto == nil
		if last {
			upto = w.Upto
		}
		c, err := ss.checksumChunk(ctx, chunkTimeout, l, after, upto)
		if err == nil && order.WithRows {
			c.Data, err = ss.data(ctx, chunkTimeout, l, after, upto)
		}
		if err != nil {
			return false, err
		}
		out.Chunks, out.Bytes = append(out.Chunks, c), out.Bytes+c.Rows*int64(l.avgRowBytes)
		if last || w.Random {
			return true, nil
		}
		if time.Now().After(deadline) {
			return false, nil
		}
		after = upto
	}
}

// findChunkEnd is the key of the last row of the chunk after a key, nil where there are
// not so many rows until the last one.
func (ss *session) findChunkEnd(ctx context.Context, l *tableLayout, after, last model.Key) (model.Key, error) {
	from, err := l.fromRangeClause(after, last)
	if err != nil {
		return nil, err
	}
	rows, err := ss.within(ctx, chunkTimeout, "find the end of a chunk of "+l.String(),
		fmt.Sprintf("SELECT %s%s ORDER BY %s LIMIT %d, 1", l.keySelectList(), from, l.ascendingOrder(), l.chunkRows-1))
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	return l.scanKey(rows[0])
}

// checksumChunk computes the checksum of one chunk in the session's transaction.
func (ss *session) checksumChunk(ctx context.Context, limit time.Duration, l *tableLayout, after, upto model.Key) (model.Chunk, error) {
	return l.checksum(after, upto, func(what, text string) (resultSet, error) { return ss.within(ctx, limit, what, text) })
}

// checksum adds up the row hashes of a range. Unlike with XOR, two changes of the same kind do not cancel each other.
func (l *tableLayout) checksum(after, upto model.Key, query func(what, text string) (resultSet, error)) (model.Chunk, error) {
	c := model.Chunk{TableName: l.TableName, After: after, Upto: upto, ColumnSignature: l.columnSignature, Hash: l.hash}
	from, err := l.fromRangeClause(after, upto)
	if err != nil {
		return c, err
	}
	rows, err := query("read a chunk of "+l.String(), "SELECT COUNT(*) AS n, COALESCE(SUM("+l.rowHashExpr+"), 0) AS total"+from)
	if err != nil {
		return c, err
	}
	c.Rows, c.Sum = int64(rows[0].int("n")), rows[0].text("total")
	return c, rows[0].err()
}

// randomChunkStart is a key, or the first part of one, to begin a random chunk after:
// of numbers any between the first and the last; of other keys that of one of
// the first rows or of the last ones. Nil: the beginning.
func (ss *session) randomChunkStart(ctx context.Context, l *tableLayout) (model.Key, error) {
	if len(l.key) == 0 {
		return nil, nil
	}
	first := quote.Identifier(l.key[0].name)
	if l.key[0].kind != kindExactNumber {
		return ss.firstOrLastChunkStart(ctx, l)
	}
	rows, err := ss.within(ctx, chunkTimeout, "find the key range of "+l.String(),
		fmt.Sprintf("SELECT CAST(MIN(%s) AS CHAR) AS low, CAST(MAX(%s) AS CHAR) AS high%s", first, first, l.fromClause()))
	if err != nil {
		return nil, err
	}
	low, ok := new(big.Int).SetString(integerPart(rows[0].text("low")), 10)
	high, also := new(big.Int).SetString(integerPart(rows[0].text("high")), 10)
	if !ok || !also || rows[0].err() != nil {
		return nil, rows[0].err()
	}
	// From below the first on, or its row could never be the first of a chunk.
	span := new(big.Int).Sub(high, low)
	at := new(big.Int).Mul(span, big.NewInt(rand.Int64N(1<<53))) //nolint:gosec // a sample, no secret
	return model.Key{at.Rsh(at, 53).Add(at, low).Sub(at, big.NewInt(1)).String()}, nil
}

// integerPart is a decimal without its fraction.
func integerPart(text string) string {
	before, _, _ := strings.Cut(text, ".")
	return before
}

// firstOrLastChunkStart begins at the first rows or, as often, at the last.
func (ss *session) firstOrLastChunkStart(ctx context.Context, l *tableLayout) (model.Key, error) {
	if rand.IntN(2) == 0 { //nolint:gosec // a sample, no secret
		return nil, nil
	}
	descending := l.joinKeyColumns(func(_ int, k column) string { return quote.Identifier(k.name) + " DESC" })
	rows, err := ss.within(ctx, chunkTimeout, "find the last rows of "+l.String(),
		fmt.Sprintf("SELECT %s%s ORDER BY %s LIMIT %d, 1", l.keySelectList(), l.fromClause(), descending, l.chunkRows))
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	return l.scanKey(rows[0])
}
