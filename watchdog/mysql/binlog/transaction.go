package binlog

import (
	"fmt"
	"strings"

	"resilver/watchdog/mysql/rowlog"
)

// needsBody reports whether events of this type must be parsed to find GTIDs and transaction boundaries.
func needsBody(kind byte) bool {
	switch kind {
	case rowlog.FormatEvent, rowlog.QueryEvent, rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent,
		rowlog.PreviousGTIDsEvent, rowlog.GTIDListEvent:
		return true
	}
	return false
}

// FileRange is a byte range of a file.
type FileRange struct {
	File           string
	Offset, Length int64

	decrypted *decryptedLog // nil unless the file is encrypted
}

// Transaction locates a complete transaction in a log.
type Transaction struct {
	GTID   string
	Format FileRange   // the format description event that applies to it
	Events []FileRange // more than one if a relay log was rotated within the transaction
}

// addEventRange appends an event's byte range to t.Events, or extends the last range if the event directly follows it.
func (t *Transaction) addEventRange(e FileRange) {
	if len(t.Events) > 0 {
		last := &t.Events[len(t.Events)-1]
		if last.File == e.File && last.Offset+last.Length == e.Offset {
			last.Length += e.Length
			return
		}
	}
	t.Events = append(t.Events, e)
}

// transactionAssembler groups the events of consecutive log files into transactions. It drops an incomplete transaction
// only where a server can leave one: in a relay log, at an incident event, or at the end of a binary log that a crash cut
// off. Such a transaction is received again later, was rolled back, or is reported as missing by the caller.
type transactionAssembler struct {
	relay     bool
	file      string
	decrypted *decryptedLog    // of that file, if it is encrypted
	wanted    map[int64]string // the GTIDs of this file's wanted transactions, by their offset
	format    FileRange
	checksum  int // bytes at the end of each event

	current    *Transaction // the wanted transaction that is being read, if any
	ended      bool         // a wanted transaction has ended, and no other has begun
	mariaDB    bool
	length     int64 // of the whole transaction according to its GTID event; 0 if that does not say
	read       int64 // how much of that has been read
	standalone bool  // a single statement without BEGIN and COMMIT; on MySQL, until BEGIN is read
	found      []Transaction
}

// rangeOf returns the byte range of an event of the current file.
func (a *transactionAssembler) rangeOf(e event) FileRange {
	return FileRange{File: a.file, Offset: e.offset, Length: e.length, decrypted: a.decrypted}
}

// addEvent processes the next event of the logs. When the event completes a wanted transaction, that transaction is
// appended to a.found.
func (a *transactionAssembler) addEvent(e event) error {
	switch e.kind {
	case rowlog.FormatEvent:
		a.format = a.rangeOf(e)
		a.checksum = checksumBytes(e.body)
	case rowlog.StopEvent, rowlog.RotateEvent:
		return a.checkNoneIsUnfinished()
	case rowlog.HeartbeatEvent, rowlog.Heartbeat2Event,
		rowlog.PreviousGTIDsEvent, rowlog.CheckpointEvent, rowlog.GTIDListEvent, rowlog.StartEncryptionEvent:
		// These belong to no transaction.
	case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent, rowlog.AnonymousEvent:
		if err := a.checkNoneIsUnfinished(); err != nil {
			return err
		}
		a.begin(e)
	default:
		return a.addInnerEvent(e)
	}
	return nil
}

// checkNoneIsUnfinished fails if a binary log continues after a transaction whose end has not been found.
func (a *transactionAssembler) checkNoneIsUnfinished() error {
	if a.relay || a.current == nil || a.current.Events[0].File != a.file {
		return nil
	}
	return fmt.Errorf("transaction %s at position %d has no end", a.current.GTID, a.current.Events[0].Offset)
}

// dropCurrent forgets the transaction that is being read, if any.
func (a *transactionAssembler) dropCurrent() { a.current = nil }

// begin starts a new transaction at a GTID event, and drops an unfinished one. The new transaction's events are
// collected only if a.wanted lists the offset of its GTID event.
func (a *transactionAssembler) begin(e event) {
	a.current = nil
	a.ended = false
	a.mariaDB = e.kind == rowlog.MariaDBGTIDEvent
	a.standalone = !a.mariaDB || isStandalone(e)
	a.length, a.read = rowlog.TransactionLength(e.kind, e.body), e.length

	if gtid, wanted := a.wanted[e.offset]; wanted {
		a.current = &Transaction{GTID: gtid, Format: a.format}
		a.current.addEventRange(a.rangeOf(e))
	}
}

// isStandalone reports whether a MariaDB GTID event begins a single statement without BEGIN and COMMIT.
func isStandalone(e event) bool {
	const flagsOffset = 12 // after the sequence number and the domain
	const flStandalone = 1
	return len(e.body) > flagsOffset && e.body[flagsOffset]&flStandalone != 0
}

// addInnerEvent adds an event to a.current, the transaction that is being collected, if there is one. If the event ends
// that transaction, the transaction moves to a.found. Any further event before the next GTID event is an error.
func (a *transactionAssembler) addInnerEvent(e event) error {
	if a.ended { // endsTransaction was wrong, so the recorded transaction would be incomplete
		return fmt.Errorf("the event at position %d is outside any transaction", e.offset)
	}
	if e.kind == rowlog.IncidentEvent { // it stands for changes that the log lacks
		a.dropCurrent()
	}
	if a.current == nil {
		return nil
	}

	a.current.addEventRange(a.rangeOf(e))
	if a.read += e.length; a.length > 0 && a.read > a.length {
		return fmt.Errorf("the event at position %d extends past the end of transaction %s", e.offset, a.current.GTID)
	}
	if a.endsTransaction(e) {
		a.found = append(a.found, *a.current)
		a.current = nil
		a.ended = true
	}
	return nil
}

// endsTransaction reports whether e is the last event of its transaction. MySQL 8.0 and later record a transaction's
// length. Without one, the rules are those of the servers' own replication threads. They rely only on statements that the
// server generates, and that a client's statement can neither equal nor begin with.
func (a *transactionAssembler) endsTransaction(e event) bool {
	if a.length > 0 {
		return a.read == a.length
	}

	switch e.kind {
	case rowlog.XIDEvent, rowlog.XAPrepareEvent:
		return true
	case rowlog.PayloadEvent, rowlog.QueryCompressedEvent: // a COMMIT is too short to be compressed on its own
		return a.standalone
	case rowlog.QueryEvent:
		text, _ := statementOf(e.body, a.checksum)
		if !a.mariaDB && (text == "BEGIN" || strings.HasPrefix(text, "XA START")) {
			a.standalone = false
		}
		return a.standalone || isCommitOrRollback(text) || strings.HasPrefix(text, "XA COMMIT") || strings.HasPrefix(text, "XA ROLLBACK")
	}
	return false
}

func isCommitOrRollback(text string) bool { return text == "COMMIT" || text == "ROLLBACK" }

// checksumBytes returns the size of each event's checksum, according to the body of a format description event. That
// event always ends with the algorithm and four checksum bytes.
func checksumBytes(format []byte) int {
	const crc32, size = 1, 4
	if n := len(format); n > size && format[n-size-1] == crc32 {
		return size
	}
	return 0
}
