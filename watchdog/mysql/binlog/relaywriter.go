package binlog

import (
	"bytes"
	"compress/zlib"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"math"

	"resilver/watchdog/mysql/rowlog"
)

// RelayWriter turns the pieces of a [ReplaySource] into the contents of relay logs. It copies their events, with four
// exceptions:
//
//   - A rotation of InnoDB's master key becomes an empty transaction. It would add a key that no key file has.
//   - The record of a server's start is kept only the first time. It makes the applier drop all temporary tables, and
//     every piece from the same binary log repeats it.
//   - Row changes in MemoryTables are redirected to [SkippedSchema].
//   - On MySQL, a rotate event precedes the first transaction after each format description.
type RelayWriter struct {
	Source ReplaySource
	// Events is told about every statement.
	Events *EventTracker
	// MemoryTables are those of the backup, and any other table whose rows it lacks. The writer removes entries.
	MemoryTables []MemoryTable

	starts   map[serverStart]bool
	checksum int  // bytes at the end of each event
	newLog   bool // no transaction has followed the last format description yet

	out          io.Writer
	head         []byte // the start of the current event, which is not written yet
	rest         int64  // how many bytes of the current event remain to be copied
	transactions int    // in the current piece
}

type serverStart struct{ server, time uint32 }

// WritePiece appends the source's next piece to a relay log. The error is io.EOF if there is none.
func (w *RelayWriter) WritePiece(ctx context.Context, log io.Writer) (Piece, error) {
	w.out, w.transactions = log, 0
	piece, err := w.Source.Next(ctx, w)
	switch {
	case err != nil:
		return Piece{}, err
	case len(w.head) > 0 || w.rest > 0:
		return Piece{}, fmt.Errorf("%s ends within an event", piece.Name)
	case w.transactions != piece.Transactions:
		return Piece{}, fmt.Errorf("%s has %d transactions instead of %d", piece.Name, w.transactions, piece.Transactions)
	}
	return piece, nil
}

// Write receives a part of a piece from the source.
func (w *RelayWriter) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		var n int
		if w.rest > 0 {
			n, err = w.out.Write(p[written:][:min(int64(len(p)-written), w.rest)])
			w.rest -= int64(n)
		} else {
			n, err = w.collectHead(p[written:])
		}
		written += n
	}
	return written, err
}

// collectHead takes bytes from p until the current event can be judged, and then writes what it has of that event.
func (w *RelayWriter) collectHead(p []byte) (int, error) {
	n := min(len(p), w.headSize()-len(w.head))
	w.head = append(w.head, p[:n]...)
	if len(w.head) < w.headSize() {
		return n, nil
	}

	header := rowlog.ParseHeader(w.head)
	if !header.ValidLength() {
		return n, fmt.Errorf("invalid event size of %d bytes", header.Length)
	}
	w.rest = header.Length - int64(len(w.head))
	_, err := w.out.Write(w.convert(header, w.head))
	w.head = w.head[:0]
	return n, err
}

// headSize returns how much of the current event is needed to judge it, as far as that is known yet.
func (w *RelayWriter) headSize() int {
	if len(w.head) < rowlog.HeaderSize {
		return rowlog.HeaderSize
	}
	switch header := rowlog.ParseHeader(w.head); header.Type {
	case rowlog.FormatEvent, rowlog.QueryEvent, rowlog.QueryCompressedEvent, rowlog.TableMapEvent:
		return int(min(max(header.Length, rowlog.HeaderSize), maxBodyBytes))
	}
	return rowlog.HeaderSize
}

// convert returns what to write for the start of an event.
func (w *RelayWriter) convert(header rowlog.Header, head []byte) []byte {
	body := head[rowlog.HeaderSize:]
	switch header.Type {
	case rowlog.MariaDBGTIDEvent:
		w.transactions++

	case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent:
		w.transactions++
		if w.newLog {
			w.newLog = false
			return append(w.rotateEvent(head), head...)
		}

	case rowlog.FormatEvent:
		w.checksum, w.newLog = checksumBytes(body), true
		w.clearRepeatedStart(header, head)

	case rowlog.QueryEvent, rowlog.QueryCompressedEvent:
		text, _ := statementOf(body, w.checksum)
		if header.Type == rowlog.QueryCompressedEvent {
			text = uncompressStatement(text)
		}
		if w.rest == 0 && newTokens(text).accept("ALTER", "INSTANCE", "ROTATE") {
			return append(w.queryEvent(head, "BEGIN"), w.queryEvent(head, "COMMIT")...)
		}
		w.Events.observe(text, schemaOf(body))
		w.forgetMemoryTablesIn(text, w.rest == 0 && len(text) < maxBodyBytes)

	case rowlog.TableMapEvent:
		return w.redirectMemoryTable(head)
	}
	return head
}

// clearRepeatedStart removes the time of the server's start from a format description event, if an earlier one had it.
func (w *RelayWriter) clearRepeatedStart(header rowlog.Header, format []byte) {
	const createdOffset = rowlog.HeaderSize + 2 + 50 // after the versions of the format and of the server
	const flagsOffset, inUse = rowlog.HeaderSize - 2, 1
	end := len(format) - crc32.Size
	if end < createdOffset+4 {
		return
	}

	start := serverStart{header.ServerID, binary.LittleEndian.Uint32(format[createdOffset:])}
	if w.starts[start] {
		binary.LittleEndian.PutUint32(format[createdOffset:], 0)
		format[flagsOffset] &^= inUse // the checksum does not cover this flag
		binary.LittleEndian.PutUint32(format[end:], crc32.ChecksumIEEE(format[:end]))
	}
	if w.starts == nil {
		w.starts = map[serverStart]bool{}
	}
	w.starts[start] = true
}

// queryEvent returns a query event without session settings. It has the time, server and end position of original.
func (w *RelayWriter) queryEvent(original []byte, text string) []byte {
	e := make([]byte, rowlog.HeaderSize+queryFixedSize+1)
	copy(e, original[:rowlog.EndPosOffset+4])
	return w.seal(append(e, text...))
}

// rotateEvent returns the event that resets the logical clock of MySQL's applier. It has the time, server and end position
// of next.
//
// sequence_number starts again in each binary log, and MySQL 8.0 fails with error 1755 if it goes back without a rotate
// event (Rotate_log_event::do_update_pos). That event must come from another server, and lack the relay log flag. A
// transaction must follow it: at its next start, the applier would take a worker's later position for a gap to recover.
func (w *RelayWriter) rotateEvent(next []byte) []byte {
	e := make([]byte, rowlog.HeaderSize)
	copy(e, next[:rowlog.EndPosOffset+4])
	e[rowlog.TypeOffset] = rowlog.RotateEvent
	e = binary.LittleEndian.AppendUint64(e, uint64(len(rowlog.Magic)))
	return w.seal(append(e, "archive.000001"...))
}

// seal sets the length of an event that lacks its checksum, and appends that.
func (w *RelayWriter) seal(event []byte) []byte {
	binary.LittleEndian.PutUint32(event[rowlog.LengthOffset:], uint32(len(event)+w.checksum))
	if w.checksum > 0 {
		event = binary.LittleEndian.AppendUint32(event, crc32.ChecksumIEEE(event))
	}
	return event
}

// uncompressStatement returns the start of a statement that MariaDB has compressed. The lowest bits of the first byte say
// how many bytes of length precede the zlib stream.
func uncompressStatement(compressed string) string {
	if len(compressed) < 8 {
		return ""
	}
	r, err := zlib.NewReader(bytes.NewReader([]byte(compressed[1+compressed[0]&7:])))
	if err != nil {
		return ""
	}
	text, _ := io.ReadAll(io.LimitReader(r, maxBodyBytes))
	return string(text)
}

// FirstInRelayLog returns the first GTID in a relay log for which match is true, and how many precede it. The GTID is
// empty if there is none.
func FirstInRelayLog(path string, match func(gtid string) bool) (gtid string, before int, err error) {
	_, err = walk(opener{}, path, true, math.MaxInt64, func(e event) error {
		isGTID := e.kind == rowlog.GTIDEvent || e.kind == rowlog.TaggedGTIDEvent || e.kind == rowlog.MariaDBGTIDEvent
		if !isGTID || gtid != "" {
			return nil
		}
		if current := rowlog.ParseGTID(e.kind, e.server, e.body); match(current) {
			gtid = current
		} else {
			before++
		}
		return nil
	})
	return gtid, before, err
}
