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

// ownerSampleSize is how many transactions of a log are looked at, to see whose it is.
const ownerSampleSize = 20

// First is the first transaction of a server in its latest reign, as far back as the logs
// go; the zero Origin where there is none. By says which are that server's.
func (l Logs) First(ctx context.Context, by func(gtid string) bool) (rowlog.Origin, error) {
	return l.searchBackward(ctx, by, func(rowlog.Origin) bool { return true }, by)
}

// Origin finds a transaction by its name. Where the logs do not have it, it is the first one
// of that server that they have.
func (l Logs) Origin(ctx context.Context, gtid string) (rowlog.Origin, error) {
	source, number, _ := gtidset.Cut(gtid)
	by := func(gtid string) bool { of, _, _ := gtidset.Cut(gtid); return of == source }
	later := func(o rowlog.Origin) bool { _, n, _ := gtidset.Cut(o.GTID); return n > number }
	found, err := l.searchBackward(ctx, by, later, func(is string) bool { return is == gtid })
	isMySQL := strings.Contains(gtid, ":") // its GTID sets say exactly what a server has
	if err != nil || found.GTID == gtid || isMySQL {
		return found, err
	}

	// back stops at logs that another server's transactions fill, as they do after a switchover.
	if earlier, err := l.findByPreviousGTIDs(ctx, gtid); err != nil || earlier.GTID == gtid {
		return earlier, err
	}
	return found, nil
}

// findByPreviousGTIDs looks for a transaction in the newest log whose head says that it was not written before that log.
func (l Logs) findByPreviousGTIDs(ctx context.Context, gtid string) (rowlog.Origin, error) {
	files, err := l.files()
	if err != nil {
		return rowlog.Origin{}, fmt.Errorf("list logs: %w", err)
	}

	for _, path := range slices.Backward(files) {
		if err := ctx.Err(); err != nil {
			return rowlog.Origin{}, err
		}
		before, headErr := readPreviousGTIDs(path)
		missing, setErr := gtidset.Subtract(gtid, before)
		if headErr != nil || setErr != nil || missing == "" {
			continue
		}
		found, _, err := firstIn(ctx, path, func(is string) bool { return is == gtid }, math.MaxInt)
		return found, err
	}
	return rowlog.Origin{}, nil
}

// BeganAt reports that the oldest log was created at the given time, in microseconds. MariaDB
// logs whole seconds, so a transaction with that time may share both its GTID and its time with
// one from just before a RESET MASTER.
func (l Logs) BeganAt(at int64) bool {
	files, err := l.files()
	if err != nil || len(files) == 0 {
		return false
	}
	name, err := logID(files[0])
	if err != nil {
		return false
	}
	header, err := hex.DecodeString(name[strings.LastIndex(name, "@")+1:])
	return err == nil && len(header) >= 4 && int64(binary.LittleEndian.Uint32(header))*1e6 == at
}

// Digest is the rowlog.InsertDigest of a transaction, empty if the logs do not have it.
func (l Logs) Digest(ctx context.Context, gtid string) (string, error) {
	files, err := l.files()
	if err != nil {
		return "", fmt.Errorf("list logs: %w", err)
	}
	for _, path := range files {
		digest, found, err := rowlog.InsertDigest(path, gtid)
		if err = cmp.Or(err, ctx.Err()); err != nil || found {
			return digest, err
		}
	}
	return "", nil
}

// searchBackward goes from the newest log to the first that does not begin with a server's
// transactions, or with none that are too late, and looks through that one. Where it has
// none that is wanted, the log behind it begins with the answer.
func (l Logs) searchBackward(ctx context.Context, by func(gtid string) bool, late func(rowlog.Origin) bool, wanted func(gtid string) bool) (oldest rowlog.Origin, err error) {
	files, err := l.files()
	if err != nil {
		return oldest, fmt.Errorf("list logs: %w", err)
	}
	for _, path := range slices.Backward(files) {
		first, n, err := firstIn(ctx, path, by, ownerSampleSize)
		switch {
		case err != nil:
			return rowlog.Origin{}, err
		case n == 0: // nothing was written while it was the newest
			continue
		case first.GTID != "" && late(first):
			oldest = first
			continue
		}
		if found, _, err := firstIn(ctx, path, wanted, math.MaxInt); err != nil || found.GTID != "" {
			return found, err
		}
		break
	}
	return oldest, nil
}

// firstIn is the first wanted one of a log's transactions, or of the first most of them, and
// how many were looked at.
func firstIn(ctx context.Context, path string, wanted func(gtid string) bool, most int) (found rowlog.Origin, n int, err error) {
	err = rowlog.Origins(path, func(o rowlog.Origin) bool {
		n++
		if wanted(o.GTID) {
			found = o
			return false
		}
		return n < most && ctx.Err() == nil
	})
	return found, n, cmp.Or(err, ctx.Err())
}
