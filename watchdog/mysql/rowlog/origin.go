package rowlog

import "encoding/binary"

// Origin is a transaction, and when the server that wrote it first did so, by that server's
// clock and in microseconds. Every log that has the transaction says the same.
type Origin struct {
	GTID string
	At   int64
}

// Origins shows the transactions of a log, in their order, for as long as more is wanted.
// Those that do not tell when they were made are left out, and those that do nothing: an
// operator fills a gap with them, or passes over what another server has done.
func Origins(path string, show func(Origin) (more bool)) error {
	var now Origin // not known yet to do anything
	return readFile(path, 0, func(e event) error {
		switch e.kind {
		case StartEncryptionEvent:
			return ErrEncrypted
		case GTIDEvent:
			now = Origin{gtidOf(e), originalCommitTime(e.body)}
			return nil
		case MariaDBGTIDEvent: // its own time is the replica's
			now = Origin{gtidOf(e), 0}
			return nil
		case QueryEvent:
			if text, err := statementPrefix(e); err != nil || isTransactionControl(text) {
				return err
			}
		}
		if now.At == 0 {
			now.At = int64(binary.LittleEndian.Uint32(e.head)) * 1e6
		}
		told := now
		if now = (Origin{}); told.GTID != "" && !show(told) {
			return errDone
		}
		return nil
	}, StartEncryptionEvent, GTIDEvent, MariaDBGTIDEvent, annotateRowsEvent, rowsQueryEvent, TableMapEvent, PayloadEvent, QueryEvent, QueryCompressedEvent)
}

// originalCommitTime is when a transaction of MySQL's was committed at its source, 0 where that is
// not told: after 42 bytes of its name and its place among others, the time of its commit
// here follows, and where a bit of that is set, the source's.
func originalCommitTime(body []byte) int64 {
	const at, size, more = 42, 7, 1 << 55
	time := func(from int) int64 {
		if len(body) < from+size {
			return 0
		}
		return int64(binary.LittleEndian.Uint64(append(body[from:from+size:from+size], 0)))
	}
	if here := time(at); here&more == 0 {
		return here
	}
	return time(at + size)
}
