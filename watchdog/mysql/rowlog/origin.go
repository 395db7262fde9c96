package rowlog

import (
	"context"
	"encoding/binary"
)

// Origin is a transaction's GTID and the time at which its original server wrote it, in microseconds by that server's
// clock. It is the same in every log that has the transaction.
type Origin struct {
	GTID string
	At   int64
}

// Origins calls visit for each transaction of a log, until visit returns false. It passes the transaction's GTID and
// the time at which its original server wrote it. It skips transactions without a GTID or with a tagged one. It also
// skips empty ones, which operators inject to fill a gap or to skip another server's transaction. An encrypted log
// is read through server; see [Open].
func Origins(ctx context.Context, server Server, path string, visit func(Origin) (more bool)) error {
	var pending Origin // the transaction just begun; it is visited once an event shows that it is not empty
	return readFile(ctx, server, path, 0, func(e event) error {
		switch e.kind {
		case GTIDEvent:
			pending = Origin{gtidOf(e), OriginalCommitTime(e.body)}
			return nil
		case MariaDBGTIDEvent: // this event has the replica's time, so the next event's time is used
			pending = Origin{gtidOf(e), 0}
			return nil
		case QueryEvent:
			if text, err := statementPrefix(e); err != nil || isTransactionControl(text) {
				return err
			}
		}

		origin := pending
		pending = Origin{}
		if origin.At == 0 {
			origin.At = int64(binary.LittleEndian.Uint32(e.head)) * 1e6
		}
		if origin.GTID != "" && !visit(origin) {
			return errDone
		}
		return nil
	}, GTIDEvent, MariaDBGTIDEvent, annotateRowsEvent, rowsQueryEvent, TableMapEvent, PayloadEvent, QueryEvent, QueryCompressedEvent)
}

// The commit times in the body of a MySQL GTID event.
const commitTimeOffset, commitTimeSize, hasOriginalCommitTime = 42, 7, 1 << 55

// OriginalCommitTime returns the original_commit_timestamp from the body of a MySQL GTID event, or 0 if it has none. The
// immediate timestamp follows the GTID and the logical clock. If its top bit is set, a different original one follows.
func OriginalCommitTime(body []byte) int64 {
	timestampAt := func(offset int) int64 {
		if len(body) < offset+commitTimeSize {
			return 0
		}
		return int64(littleEndian(body[offset : offset+commitTimeSize]))
	}

	if immediate := timestampAt(commitTimeOffset); immediate&hasOriginalCommitTime == 0 {
		return immediate
	}
	return timestampAt(commitTimeOffset + commitTimeSize)
}
