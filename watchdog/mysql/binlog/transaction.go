package binlog

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/mysql/rowlog"
)

// needsBody says which events are looked into.
func needsBody(kind byte) bool {
	return slices.Contains([]byte{rowlog.FormatEvent, rowlog.QueryEvent, rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent, rowlog.PreviousGTIDsEvent, rowlog.GTIDListEvent}, kind)
}

// FileRange is a stretch of a file.
type FileRange struct {
	File           string
	Offset, Length int64
}

// Transaction is one transaction that is whole in a log.
type Transaction struct {
	GTID   string
	Format FileRange   // the event that says how its events are written
	Events []FileRange // more than one where a relay log ended in the middle of it
}

func (t *Transaction) add(file string, e event) {
	if last := len(t.Events) - 1; last >= 0 && t.Events[last].File == file && t.Events[last].Offset+t.Events[last].Length == e.offset {
		t.Events[last].Length += e.length
		return
	}
	t.Events = append(t.Events, FileRange{file, e.offset, e.length})
}

// transactionAssembler puts the events of a log's files, in their order, together to
// transactions. One that is cut off is dropped: either it comes again, or it
// will be missed.
type transactionAssembler struct {
	file     string
	wanted   map[int64]string // the wanted transactions of the file, by where they begin
	format   FileRange
	checksum int // bytes at the end of each event

	current    *Transaction // a wanted one that has not ended
	ended      bool         // a wanted one has ended, and no other begun
	mariaDB    bool         // its transactions are MariaDB's
	afterBegin bool         // MySQL: after BEGIN
	standalone bool         // MariaDB: a statement without a transaction around it
	found      []Transaction
}

func (g *transactionAssembler) addEvent(e event) error {
	switch e.kind {
	case rowlog.FormatEvent:
		g.format, g.checksum = FileRange{g.file, e.offset, e.length}, checksumBytes(e.body)
	case rowlog.StopEvent, rowlog.RotateEvent, rowlog.HeartbeatEvent, rowlog.Heartbeat2Event, rowlog.PreviousGTIDsEvent, rowlog.CheckpointEvent, rowlog.GTIDListEvent:
	case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent, rowlog.AnonymousEvent:
		g.begin(e)
	default:
		return g.addInnerEvent(e)
	}
	return nil
}

func (g *transactionAssembler) begin(e event) {
	g.current, g.ended, g.afterBegin = nil, false, false
	g.mariaDB = e.kind == rowlog.MariaDBGTIDEvent
	g.standalone = g.mariaDB && isStandalone(e)
	if name, wanted := g.wanted[e.offset]; wanted {
		g.current = &Transaction{GTID: name, Format: g.format}
		g.current.add(g.file, e)
	}
}

// isStandalone says that a GTID event of MariaDB's begins a statement without a
// transaction around it.
func isStandalone(e event) bool {
	const flagsAt, standalone = 12, 1 // FL_STANDALONE; after number and domain
	return len(e.body) > flagsAt && e.body[flagsAt]&standalone != 0
}

func (g *transactionAssembler) addInnerEvent(e event) error {
	if g.ended { // it did not end where it was taken to
		return fmt.Errorf("the event at position %d is outside any transaction", e.offset)
	}
	if g.current == nil {
		return nil
	}
	g.current.add(g.file, e)
	if g.endsTransaction(e) {
		g.found = append(g.found, *g.current)
		g.current, g.ended = nil, true
	}
	return nil
}

// endsTransaction says that e is the last event of a transaction.
func (g *transactionAssembler) endsTransaction(e event) bool {
	switch e.kind {
	case rowlog.XIDEvent, rowlog.XAPrepareEvent:
		return true
	case rowlog.PayloadEvent:
		return !g.afterBegin
	case rowlog.QueryCompressedEvent: // a COMMIT is too short to be compressed
		return g.standalone
	case rowlog.QueryEvent:
		text, known := g.statement(e)
		if g.mariaDB {
			return g.standalone || known && (isCommitOrRollback(text) || strings.HasPrefix(text, "XA COMMIT") || strings.HasPrefix(text, "XA ROLLBACK"))
		}
		if g.afterBegin {
			return known && isCommitOrRollback(text)
		}
		// A table that is created with its rows opens one too.
		g.afterBegin = !known || text == "BEGIN" || strings.HasPrefix(text, "XA START") || strings.HasSuffix(text, "START TRANSACTION")
		return !g.afterBegin
	}
	return false
}

func isCommitOrRollback(text string) bool { return text == "COMMIT" || text == "ROLLBACK" }

// statement is the text of a query event: after the thread, the time, the
// lengths of the schema's name and of the status, and these two.
func (g *transactionAssembler) statement(e event) (text string, known bool) {
	const schemaAt, statusAt, fixed = 8, 11, 13
	if len(e.body) < fixed {
		return "", false
	}
	from := fixed + int(binary.LittleEndian.Uint16(e.body[statusAt:])) + int(e.body[schemaAt]) + 1
	to := len(e.body) - g.checksum
	if from > to {
		return "", false
	}
	return string(e.body[from:to]), true
}

// checksumBytes are how many bytes at the end of each event are its checksum:
// the kind stands before the format's own, which is always there.
func checksumBytes(format []byte) int {
	const crc32, size = 1, 4
	if n := len(format); n > size && format[n-size-1] == crc32 {
		return size
	}
	return 0
}
