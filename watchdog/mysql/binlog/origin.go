package binlog

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
)

// ownerSampleSize is how many transactions at the start of a log are read to see which server wrote it.
const ownerSampleSize = 20

// FirstOfServer finds the first transaction that a server wrote after it last became the primary, and returns its GTID
// and time. If the logs do not go back that far, it returns the server's oldest transaction in them. It returns the
// zero Origin if it finds none. fromServer reports whether a GTID is that server's.
func (l Logs) FirstOfServer(ctx context.Context, fromServer func(gtid string) bool) (rowlog.Origin, error) {
	return l.searchBackward(ctx, fromServer, func(rowlog.Origin) bool { return true }, fromServer)
}

// Origin looks up a transaction by its GTID. It returns that GTID and the time at which the transaction's original
// server wrote it. If the logs lack the transaction, it returns the same for that server's next transaction in the
// logs. If there is none, it returns the zero Origin.
func (l Logs) Origin(ctx context.Context, gtid string) (rowlog.Origin, error) {
	source, number, _ := gtidset.Cut(gtid)
	fromServer := func(other string) bool {
		otherSource, _, _ := gtidset.Cut(other)
		return otherSource == source
	}
	isLater := func(other rowlog.Origin) bool {
		_, otherNumber, _ := gtidset.Cut(other.GTID)
		return otherNumber > number
	}

	found, err := l.searchBackward(ctx, fromServer, isLater, func(other string) bool { return other == gtid })
	isMySQL := strings.Contains(gtid, ":") // its GTID sets say exactly what a server has
	if err != nil || found.GTID == gtid || isMySQL {
		return found, err
	}

	// searchBackward gives up at a log that begins with another server's transactions, as after a switchover.
	if earlier, err := l.findByPreviousGTIDs(ctx, gtid); err != nil || earlier.GTID == gtid {
		return earlier, err
	}
	return found, nil
}

// findByPreviousGTIDs looks up a transaction, and returns its GTID and the time at which its original server wrote it.
// It returns the zero Origin if it is not found. Each log begins with the set of the GTIDs that precede it. Only the
// newest log whose set lacks gtid is searched.
func (l Logs) findByPreviousGTIDs(ctx context.Context, gtid string) (rowlog.Origin, error) {
	files, err := l.files()
	if err != nil {
		return rowlog.Origin{}, fmt.Errorf("list logs: %w", err)
	}

	for _, path := range slices.Backward(files) {
		if err := ctx.Err(); err != nil {
			return rowlog.Origin{}, err
		}
		previous, readErr := readPreviousGTIDs(l.opener(ctx), path)
		missing, setErr := gtidset.Subtract(gtid, previous)
		if readErr != nil || setErr != nil || missing == "" {
			continue
		}
		found, _, err := l.firstMatchInLog(ctx, path, func(other string) bool { return other == gtid }, math.MaxInt)
		return found, err
	}
	return rowlog.Origin{}, nil
}

// OldestCreatedAt reports whether the oldest log was created at the given Unix time, in microseconds. If so, a RESET
// MASTER may have run in that second. MariaDB logs whole seconds and reuses GTIDs after a reset, so two different
// transactions from that second may have both the same GTID and the same time.
func (l Logs) OldestCreatedAt(unixMicro int64) bool {
	files, err := l.files()
	if err != nil || len(files) == 0 {
		return false
	}
	id, err := logID(files[0])
	if err != nil {
		return false
	}
	header, err := hex.DecodeString(id[strings.LastIndex(id, "@")+1:])
	return err == nil && len(header) >= 4 && int64(binary.LittleEndian.Uint32(header))*1e6 == unixMicro
}

// Digest returns a hash of the first rows that a MariaDB transaction inserts; see [rowlog.InsertDigest]. It returns ""
// if the logs do not have the transaction, or if it has no uncompressed insert.
func (l Logs) Digest(ctx context.Context, gtid string) (string, error) {
	files, err := l.files()
	if err != nil {
		return "", fmt.Errorf("list logs: %w", err)
	}
	for _, path := range files {
		digest, found, err := rowlog.InsertDigest(ctx, l.Server, path, gtid)
		if err = cmp.Or(err, ctx.Err()); err != nil || found {
			return digest, err
		}
	}
	return "", nil
}

// searchBackward looks for a transaction of one server without reading all logs. fromServer reports whether a GTID is
// that server's. It returns the zero Origin if it finds nothing.
//
// It works in three steps:
//  1. From the newest log backwards, it looks for the server's first transaction near the start of each log. It skips
//     the log if tooLate returns true for that transaction.
//  2. It searches the first log that it does not skip, and returns the first transaction that satisfies wanted.
//  3. If that log has none, it returns the server's first transaction in the oldest skipped log.
func (l Logs) searchBackward(ctx context.Context, fromServer func(gtid string) bool, tooLate func(rowlog.Origin) bool, wanted func(gtid string) bool) (rowlog.Origin, error) {
	files, err := l.files()
	if err != nil {
		return rowlog.Origin{}, fmt.Errorf("list logs: %w", err)
	}

	var oldest rowlog.Origin
	for _, path := range slices.Backward(files) {
		first, read, err := l.firstMatchInLog(ctx, path, fromServer, ownerSampleSize)
		switch {
		case err != nil:
			return rowlog.Origin{}, err
		case read == 0: // the log has no transactions
			continue
		case first.GTID != "" && tooLate(first):
			oldest = first
			continue
		}

		if found, _, err := l.firstMatchInLog(ctx, path, wanted, math.MaxInt); err != nil || found.GTID != "" {
			return found, err
		}
		break
	}
	return oldest, nil
}

// firstMatchInLog returns the first transaction of a log whose GTID satisfies wanted, or the zero Origin if there is
// none. It reads at most limit transactions, and also returns how many it has read.
func (l Logs) firstMatchInLog(ctx context.Context, path string, wanted func(gtid string) bool, limit int) (found rowlog.Origin, read int, err error) {
	err = rowlog.Origins(ctx, l.Server, path, func(origin rowlog.Origin) bool {
		read++
		if wanted(origin.GTID) {
			found = origin
			return false
		}
		return read < limit && ctx.Err() == nil
	})
	return found, read, cmp.Or(err, ctx.Err())
}
