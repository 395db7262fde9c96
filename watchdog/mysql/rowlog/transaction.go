package rowlog

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Transaction holds the row changes of one transaction in a log.
type Transaction struct {
	GTID    string
	Changes []Change
	// TruncatedReason, if set, is why Changes is incomplete: a statement or an unsupported event follows them.
	TruncatedReason string
	// Complete means that the log contains the transaction's end.
	Complete bool
	// Prepared means that it ends with XA PREPARE, and that a later transaction commits it or rolls it back.
	Prepared bool
}

// HasFullBeforeImages reports whether every before image has all columns. A partial image does not show which values
// were overwritten.
func (t *Transaction) HasFullBeforeImages() bool {
	return !slices.ContainsFunc(t.Changes, func(c Change) bool { return c.Before != nil && len(c.Before.MissingColumns()) > 0 })
}

// Position is where an event begins in a log.
type Position struct {
	File   string
	Offset int64
}

// Read calls visit for each transaction from a position through the newest log file, until visit returns false or an
// error. It stops before a transaction that is still being written. Encrypted logs are read through server; see
// [Open].
func Read(ctx context.Context, server Server, from Position, visit func(*Transaction) (more bool, err error)) error {
	collect := func(t *Transaction, changes []Change) { t.Changes = append(t.Changes, changes...) }
	return Stream(ctx, server, from, collect, func(t *Transaction) (bool, error) {
		if !t.Complete {
			return false, nil
		}
		return visit(t)
	})
}

// Stream is like [Read], but keeps no rows: it leaves Transaction.Changes empty, and calls onRows with the changes of
// each row event. It also visits a last transaction that is not Complete, if that has a TruncatedReason. No event ends a
// statement such as DDL, so the last one in a log cannot be told from a transaction that is still being written.
func Stream(ctx context.Context, server Server, from Position, onRows func(*Transaction, []Change),
	visit func(*Transaction) (more bool, err error),
) error {
	r := reader{onRows: onRows, visit: visit, tables: map[uint64]*Table{}}
	for from.File != "" && !r.stopped {
		if err := readFile(ctx, server, from.File, from.Offset, r.addEvent); err != nil {
			return err
		}
		from = Position{File: nextLogFile(from.File)}
	}

	if r.current == nil || r.current.TruncatedReason == "" {
		return nil
	}
	_, err := visit(r.current)
	return err
}

// nextLogFile returns the path of the log with the next sequence number, or "" if it does not exist.
func nextLogFile(path string) string {
	base := strings.TrimSuffix(path, filepath.Ext(path))
	digits := strings.TrimPrefix(filepath.Ext(path), ".")
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		return ""
	}

	next := fmt.Sprintf("%s.%0*d", base, len(digits), n+1)
	if _, err := os.Stat(next); err != nil {
		return ""
	}
	return next
}

// maxTransactionBytes limits the row events that are read of one transaction.
const maxTransactionBytes = 256 << 20

// reader groups events into transactions.
type reader struct {
	onRows  func(*Transaction, []Change)
	visit   func(*Transaction) (bool, error)
	stopped bool // visit has returned false

	current  *Transaction
	rowBytes int               // of current
	tables   map[uint64]*Table // current's table maps, by id

	cascadesUnlogged bool // foreign keys may have changed rows that are in no event
}

// addEvent processes the next event of the log, and passes a transaction to r.visit when it ends.
func (r *reader) addEvent(e event) error {
	switch e.kind {
	case FormatEvent, StopEvent, RotateEvent, HeartbeatEvent, Heartbeat2Event, PreviousGTIDsEvent, CheckpointEvent,
		GTIDListEvent, StartEncryptionEvent, annotateRowsEvent, rowsQueryEvent:
		return nil
	case GTIDEvent, TaggedGTIDEvent, MariaDBGTIDEvent:
		if r.current != nil && r.current.TruncatedReason == "" { // only a statement needs no commit
			r.current.TruncatedReason = "no commit"
		}
		if err := r.finishTransaction(); err != nil {
			return err
		}
		r.current = &Transaction{GTID: gtidOf(e)}
		r.rowBytes = 0
		clear(r.tables)
		return nil
	}

	if r.current == nil { // the transaction began before the starting position
		return nil
	}
	switch e.kind {
	case XIDEvent, XAPrepareEvent:
		r.current.Prepared = e.kind == XAPrepareEvent && !IsOnePhaseCommit(e.body)
		return r.finishTransaction()
	case QueryEvent:
		return r.addStatement(e)
	case PayloadEvent: // it contains the whole transaction, including the commit
		r.current.TruncatedReason = DescribeCompressed(e.kind)
		return r.finishTransaction()
	}

	if r.current.TruncatedReason == "" {
		if err := r.addRows(e); err != nil {
			r.current.TruncatedReason = err.Error()
		}
	}
	return nil
}

// IsOnePhaseCommit reports whether the body of an XAPrepareEvent also commits. MySQL logs XA COMMIT ... ONE PHASE that way,
// whereas MariaDB logs an ordinary commit.
func IsOnePhaseCommit(body []byte) bool { return len(body) > 0 && body[0] != 0 }

// finishTransaction marks the current transaction, if any, as complete and passes it to r.visit. It returns errDone if
// r.visit asks to stop.
func (r *reader) finishTransaction() error {
	if r.current == nil {
		return nil
	}

	r.current.Complete = true
	more, err := r.visit(r.current)
	r.current = nil
	if err == nil && !more {
		r.stopped = true
		return errDone
	}
	return err
}

// addRows stores a table map event, or passes the changes of a row event to r.onRows. It returns an
// error if the event is of another type or cannot be parsed, or if the transaction's rows exceed maxTransactionBytes.
// The caller uses that error as the transaction's TruncatedReason.
func (r *reader) addRows(e event) error {
	switch e.kind {
	case TableMapEvent:
		id, t, err := parseTableMap(e)
		r.tables[id] = t
		return err

	case writeRowsV1, updateRowsV1, deleteRowsV1, writeRowsV2, updateRowsV2, deleteRowsV2, partialUpdateRows:
		r.rowBytes += len(e.body)
		if r.rowBytes > maxTransactionBytes {
			return fmt.Errorf("more than %d MB of rows", maxTransactionBytes>>20)
		}

		changes, err := parseRowsEvent(e, r.tables)
		if len(changes) > 0 {
			flags := e.body[6] // after the table id
			r.cascadesUnlogged = r.cascadesUnlogged || e.kind < writeRowsV2 || flags&cascadesLogged == 0
			changes[0].Table().Cascades = !r.cascadesUnlogged
		}
		r.onRows(r.current, changes)
		return err
	}
	return errors.New(cmp.Or(DescribeCompressed(e.kind), fmt.Sprintf("an event of type %d", e.kind)))
}

// addStatement handles a query event. COMMIT finishes the current transaction, and other transaction control is
// ignored. Any other statement sets TruncatedReason, because its changes are not logged as rows. That includes XA
// COMMIT and XA ROLLBACK of a prepared transaction, whose rows are locked until then.
func (r *reader) addStatement(e event) error {
	text, err := statementPrefix(e)
	switch {
	case err != nil:
		return err
	case strings.HasPrefix(text, "COMMIT"):
		return r.finishTransaction()
	case !isTransactionControl(text) && r.current.TruncatedReason == "":
		r.current.TruncatedReason = "a statement"
	}
	return nil
}

// statementPrefix returns the first 16 bytes of a query event's statement.
func statementPrefix(e event) (string, error) {
	c := &cursor{rest: e.body}
	c.take(8) // thread id and execution time
	schemaLength := int(c.byte())
	c.take(2) // error code
	statusLength := int(binary.LittleEndian.Uint16(c.take(2)))
	c.take(statusLength + schemaLength + 1)

	if c.overrun {
		return "", errTruncatedEvent
	}
	return string(c.rest[:min(len(c.rest), 16)]), nil
}

// isTransactionControl reports whether a statement only begins, commits or marks a transaction, and changes no data.
func isTransactionControl(text string) bool {
	word, _, _ := strings.Cut(text, " ")
	return word == "BEGIN" || word == "COMMIT" || word == "SAVEPOINT" || strings.HasPrefix(text, "XA START") || strings.HasPrefix(text, "XA END")
}

func gtidOf(e event) string { return ParseGTID(e.kind, e.server, e.body) }

// ParseGTID returns the GTID in the body of a GTID event, in the server's text format. It returns "" if the event is
// truncated or has no GTID.
func ParseGTID(kind byte, serverID uint32, body []byte) (gtid string) {
	c := &cursor{rest: body}
	switch kind {
	case GTIDEvent:
		c.take(1) // flags
		uuid := FormatUUID(c.take(16))
		number := binary.LittleEndian.Uint64(c.take(8))
		gtid = fmt.Sprintf("%s:%d", uuid, number)
	case TaggedGTIDEvent:
		gtid = parseTaggedGTID(c)
	case MariaDBGTIDEvent:
		number := binary.LittleEndian.Uint64(c.take(8))
		domain := binary.LittleEndian.Uint32(c.take(4))
		gtid = fmt.Sprintf("%d-%d-%d", domain, serverID, number)
	}

	if c.overrun {
		return ""
	}
	return gtid
}

// FormatUUID formats 16 bytes as a server_uuid.
func FormatUUID(id []byte) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:16])
}

// parseTaggedGTID decodes the body of a tagged GTID event. It consists of numbered fields, which begin with the flags,
// the UUID, the number and the tag. Every integer, and every byte of the UUID, is a varint.
func parseTaggedGTID(c *cursor) string {
	for range 3 { // the version, the length, and the last field that a reader must know
		c.varint()
	}
	nextField := func() uint64 {
		c.varint() // the field's number
		return c.varint()
	}

	nextField() // flags
	uuid := []byte{byte(nextField())}
	for len(uuid) < 16 {
		uuid = append(uuid, byte(c.varint()))
	}
	number := nextField() >> 1 // the lowest bit is the sign
	tag := c.take(int(nextField()))
	return fmt.Sprintf("%s:%s:%d", FormatUUID(uuid), tag, number)
}
