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

// A server computes the checksums of a request in one snapshot whose GTID position it knows. It keeps the snapshot only
// briefly, so that InnoDB need not retain old row versions for long.
const (
	// maxSnapshotAge is the age of a snapshot after which no further chunk is started in it.
	maxSnapshotAge = time.Second
	// chunkTimeout bounds the reading of one chunk on the primary.
	chunkTimeout = 8 * time.Second
	// localChunkTimeout bounds the reading of one chunk on the compared server. A clone's mysqld has few resources.
	localChunkTimeout = 2 * time.Minute
	// tinyRangeRows is the size up to which a range's rows cost no more to read than the statements' overhead.
	tinyRangeRows = 200
	// minAllowedPacket is the smallest usable max_allowed_packet. A row's hash is computed from one string that holds
	// all its columns, the long ones as hashes.
	minAllowedPacket = 1 << 20
)

// errNoTable means that a table does not exist or is not a base table.
var errNoTable = errors.New("no such table")

// errnoNoSuchTable is ER_NO_SUCH_TABLE.
const errnoNoSuchTable = 1146

// checkCanCompare returns an error if this session cannot compute checksums of all tables. The account needs SELECT and
// REFERENCES to see every table, and max_allowed_packet must be large enough to hash whole rows.
func (ss *session) checkCanCompare(ctx context.Context) error {
	for _, privilege := range []string{"SELECT", "REFERENCES"} {
		if err := ss.requirePrivilege(ctx, privilege); err != nil {
			return fmt.Errorf("compare tables: %w; `resilver grants` prints the required GRANT statements", err)
		}
	}

	r, err := ss.queryRow(ctx, "read max_allowed_packet", "SELECT @@SESSION.max_allowed_packet AS n")
	if err != nil {
		return err
	}
	packetBytes := r.int("n")
	if err := r.err(); err != nil {
		return err
	}
	if packetBytes < minAllowedPacket {
		return fmt.Errorf("compare tables: max_allowed_packet is %d, too small for the rows; set it to at least %d",
			packetBytes, minAllowedPacket)
	}
	return nil
}

// Checksums splits the requested key ranges into chunks and computes their checksums, in one snapshot and without
// locks. It stops when the request's time is up. It always reads at least one chunk, and fails with
// model.ErrChunkTimeout if that one takes too long. With request.RequirePrimary it returns model.ErrNotPrimary unless
// the server is writable.
//
// On MySQL, a transaction that commits while the snapshot is taken may be in the snapshot but not yet in the reported
// GTID position (2 of 40 snapshots at 150 commits a second, on 9.7.4). If a checksum differs from another server's,
// callers must therefore compare that chunk again before they report it.
func (s *Server) Checksums(ctx context.Context, request model.ChecksumRequest) (result model.Checksums, err error) {
	ss, err := s.sessionWithCurrentGrants(ctx)
	if err != nil {
		return result, err
	}
	defer ss.disconnect() // also ends the snapshot

	if err := ss.checkCanCompare(ctx); err != nil {
		return result, err
	}
	if request.RequirePrimary {
		// requireReadOnly returns errPromoted for a writable server, which is the wanted outcome here.
		if err := ss.requireReadOnly(ctx); !errors.Is(err, errPromoted) {
			return result, errors.Join(model.ErrNotPrimary, err)
		}
	}

	result.Position, err = ss.beginChecksumSnapshot(ctx, request.AllowLaterPosition)
	if err != nil {
		return result, err
	}
	if err := ss.setSharedSavepoint(ctx); err != nil {
		return result, err
	}

	start := time.Now()
	err = ss.checksumRanges(ctx, request, &result)
	result.Seconds = time.Since(start).Seconds()
	return result, err
}

// beginChecksumSnapshot begins a snapshot and returns its GTID position. With allowLaterPosition, the position may also
// include transactions that committed after the snapshot.
func (ss *session) beginChecksumSnapshot(ctx context.Context, allowLaterPosition bool) (string, error) {
	if !allowLaterPosition {
		return ss.snapshot(ctx)
	}
	if err := ss.beginSnapshot(ctx); err != nil {
		return "", err
	}
	return ss.version.positionCoveringSnapshot(ctx, ss)
}

// checksumRanges splits the requested key ranges into chunks, and appends their checksums to result. It stops when the
// time is up. If the request also asks for the rows themselves, it stops once they exceed batchTargetBytes. A table
// that no longer exists counts as done. An error is returned only if nothing has been read yet or ctx has ended;
// otherwise it just ends the batch early.
func (ss *session) checksumRanges(ctx context.Context, request model.ChecksumRequest, result *model.Checksums) error {
	budget := maxSnapshotAge
	if request.MaxSeconds > 0 {
		budget = min(budget, time.Duration(request.MaxSeconds*float64(time.Second)))
	}
	deadline := time.Now().Add(budget)
	hardDeadline := time.Now().Add(maxSnapshotAge) // never extended, unlike deadline

	layouts := ss.newLayoutReader()
	tables := make([]model.TableName, len(request.Ranges))
	for i, keyRange := range request.Ranges {
		tables[i] = keyRange.TableName
	}

	for i, keyRange := range request.Ranges {
		started := time.Now()
		outOfTime := i > 0 && (started.After(deadline) || started.After(hardDeadline))
		if outOfTime || request.WithRows && totalChunkSize(result.Chunks) > batchTargetBytes {
			return nil
		}

		// The first table is often a large one that takes the whole snapshot, so its layout is read alone.
		upcoming := tables[i:]
		if i == 0 {
			upcoming = nil
		}
		chunksBefore := len(result.Chunks)
		finished := false
		layout, err := layouts.read(ctx, keyRange.TableName, upcoming)
		if err == nil {
			finished, err = ss.checksumRange(ctx, layout, keyRange, request, deadline, result)
		}

		if isNoSuchTable(err) { // the table was dropped after it was listed
			finished, err = true, nil
		}
		madeProgress := i > 0 || len(result.Chunks) > 0
		if err != nil && ctx.Err() == nil && madeProgress {
			return nil // the next request starts with this table, and gets the error if it persists
		}
		if err != nil || !finished {
			return err
		}
		result.RangesDone = i + 1

		// The deadline keeps the snapshot short, so that fewer chunks change meanwhile and must be compared again.
		// Comparing a tiny table again costs less than rereading the remaining layouts in another request. The time
		// spent on tiny tables therefore does not count against the deadline.
		if added := result.Chunks[chunksBefore:]; len(added) == 1 && added[0].Rows <= tinyRangeRows {
			deadline = deadline.Add(time.Since(started))
		}
	}
	return nil
}

func isNoSuchTable(err error) bool {
	return errors.Is(err, errNoTable) || errno(err) == errnoNoSuchTable
}

// checksumRange splits one key range into chunks, and appends their checksums to result until the deadline. It reports
// whether it has finished the range. With keyRange.Random it reads just one chunk, at a random place. A table without a
// usable primary key is read as a single chunk, or is skipped if it is too large for that.
func (ss *session) checksumRange(ctx context.Context, layout *tableLayout, keyRange model.TableRange,
	request model.ChecksumRequest, deadline time.Time, result *model.Checksums,
) (finished bool, err error) {
	if request.WithRows {
		if err := layout.checkCopyable(); err != nil {
			return false, fmt.Errorf("%w: %w", model.ErrRowsNotRepairable, err)
		}
	}
	if request.MaxRows > 0 {
		layout.chunkRows = min(layout.chunkRows, request.MaxRows)
	}

	if len(layout.key) == 0 {
		if keyRange.After != nil || keyRange.Upto != nil {
			return false, fmt.Errorf("%s has no primary key usable for chunking: %w",
				keyRange.TableName, model.ErrPrimaryKeyChanged)
		}
		size, err := ss.readDataLength(ctx, layout.TableName)
		if err != nil {
			return false, err
		}
		if size > maxKeylessTableBytes {
			result.Skipped = append(result.Skipped, model.SkippedTable{Table: keyRange.String(), Reason: reasonNoUsableKey})
			return true, nil
		}
		keyRange.SingleChunk = true
	}

	if keyRange.Random {
		if keyRange.After, err = ss.randomChunkStart(ctx, layout); err != nil {
			return false, err
		}
	}

	for {
		chunk, isLast, err := ss.readFirstChunk(ctx, layout, keyRange, request.WithRows)
		if err != nil {
			return false, err
		}
		result.Chunks = append(result.Chunks, chunk)
		result.Bytes += chunk.Rows * int64(layout.avgRowBytes)

		if isLast || keyRange.Random {
			return true, nil
		}
		if time.Now().After(deadline) {
			return false, nil
		}
		keyRange.After = chunk.Upto
	}
}

// readFirstChunk computes the checksum of the first chunk of a key range, and reports whether that chunk reaches the
// end of the range. With withRows it also reads the chunk's rows.
func (ss *session) readFirstChunk(ctx context.Context, layout *tableLayout, keyRange model.TableRange,
	withRows bool,
) (chunk model.Chunk, isLast bool, err error) {
	var upto model.Key
	if !keyRange.SingleChunk {
		if upto, err = ss.findChunkEnd(ctx, layout, keyRange.After, keyRange.Upto); err != nil {
			return chunk, false, err
		}
	}
	isLast = upto == nil
	if isLast {
		upto = keyRange.Upto
	}

	chunk, err = ss.checksumChunk(ctx, chunkTimeout, layout, keyRange.After, upto)
	if err == nil && withRows {
		chunk.Data, err = ss.readRange(ctx, chunkTimeout, layout, keyRange.After, upto)
	}
	return chunk, isLast, err
}

// findChunkEnd returns the primary key of the last row of the next chunk. That chunk consists of the first
// layout.chunkRows rows with after < key <= rangeEnd. The result is nil if there are fewer rows than that.
func (ss *session) findChunkEnd(ctx context.Context, layout *tableLayout, after, rangeEnd model.Key) (model.Key, error) {
	from, err := layout.fromRangeClause(after, rangeEnd)
	if err != nil {
		return nil, err
	}

	query := fmt.Sprintf("SELECT %s%s ORDER BY %s LIMIT %d, 1",
		layout.keySelectList(), from, layout.ascendingOrder(), layout.chunkRows-1)
	rows, err := ss.queryInSnapshot(ctx, chunkTimeout, "find the end of a chunk of "+layout.String(), query)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	return layout.scanKey(rows[0])
}

// checksumChunk computes the checksum of one chunk in the session's transaction.
func (ss *session) checksumChunk(ctx context.Context, timeout time.Duration, layout *tableLayout,
	after, upto model.Key,
) (model.Chunk, error) {
	query := func(what, text string) (resultSet, error) { return ss.queryInSnapshot(ctx, timeout, what, text) }
	return layout.checksum(after, upto, query)
}

// checksum counts the rows in the range after < key <= upto, and adds up their hashes. It returns both results in a
// Chunk. The query function runs the SELECT. The hashes are added because with XOR, two changes of the same kind would
// cancel each other.
func (l *tableLayout) checksum(after, upto model.Key, query func(what, text string) (resultSet, error)) (model.Chunk, error) {
	chunk := model.Chunk{
		TableName:       l.TableName,
		After:           after,
		Upto:            upto,
		ColumnSignature: l.columnSignature,
		Hash:            model.HashCRC,
		Keyless:         len(l.key) == 0,
	}
	from, err := l.fromRangeClause(after, upto)
	if err != nil {
		return chunk, err
	}

	rows, err := query("read a chunk of "+l.String(),
		"SELECT COUNT(*) AS n, COALESCE(SUM("+l.rowHashExpr+"), 0) AS total"+from)
	if err != nil {
		return chunk, err
	}
	chunk.Rows = int64(rows[0].int("n"))
	chunk.Sum = rows[0].text("total")
	return chunk, rows[0].err()
}

// randomChunkStart picks a random chunk of a table, and returns the key (or key prefix) after which that chunk begins.
// Nil means the start of the table. If the first key column is numeric, the chunk can begin anywhere. With other keys,
// only the table's first or last chunk is picked.
func (ss *session) randomChunkStart(ctx context.Context, layout *tableLayout) (model.Key, error) {
	if len(layout.key) == 0 {
		return nil, nil
	}
	if layout.key[0].kind != kindExactNumber {
		return ss.firstOrLastChunkStart(ctx, layout)
	}

	name := quote.Identifier(layout.key[0].name)
	rows, err := ss.queryInSnapshot(ctx, chunkTimeout, "find the key range of "+layout.String(),
		fmt.Sprintf("SELECT CAST(MIN(%s) AS CHAR) AS low, CAST(MAX(%s) AS CHAR) AS high%s", name, name, layout.fromClause()))
	if err != nil {
		return nil, err
	}
	low, lowOK := new(big.Int).SetString(integerPart(rows[0].text("low")), 10)
	high, highOK := new(big.Int).SetString(integerPart(rows[0].text("high")), 10)
	if !lowOK || !highOK || rows[0].err() != nil {
		return nil, rows[0].err()
	}

	// The start is low + (high-low)*f - 1, for a random fraction f of 53 bits. The chunk begins after that key, so
	// without the -1 it could never include the table's first row.
	start := new(big.Int).Sub(high, low)
	start.Mul(start, big.NewInt(rand.Int64N(1<<53))) //nolint:gosec // sampling needs no secure randomness
	start.Rsh(start, 53)
	start.Add(start, low)
	start.Sub(start, big.NewInt(1))
	return model.Key{start.String()}, nil
}

// integerPart returns a decimal number without its fraction.
func integerPart(text string) string {
	before, _, _ := strings.Cut(text, ".")
	return before
}

// firstOrLastChunkStart returns, with equal probability, nil for the table's first chunk or the key after which its
// last chunk begins.
func (ss *session) firstOrLastChunkStart(ctx context.Context, layout *tableLayout) (model.Key, error) {
	if rand.IntN(2) == 0 { //nolint:gosec // sampling needs no secure randomness
		return nil, nil
	}

	query := fmt.Sprintf("SELECT %s%s ORDER BY %s LIMIT %d, 1",
		layout.keySelectList(), layout.fromClause(), layout.descendingOrder(), layout.chunkRows)
	rows, err := ss.queryInSnapshot(ctx, chunkTimeout, "find the last rows of "+layout.String(), query)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	return layout.scanKey(rows[0])
}
