package rowlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Transaction is what a log tells of one, as far as it is of rows.
type Transaction struct {
	GTID    string // as its server writes it
	Changes []Change
	// TruncatedReason says why the changes are not all there are: behind them is a statement, or
	// something that is not known here; empty: they are all.
	TruncatedReason string
	// Complete says that the log has its end.
	Complete bool
	// Prepared says that another transaction commits it or rolls it back (XA).
	Prepared bool
}

// HasFullBeforeImages says that the log has in full what was there before: of a row in part it does not
// tell which values were taken.
func (t *Transaction) HasFullBeforeImages() bool {
	return !slices.ContainsFunc(t.Changes, func(c Change) bool { return c.Before != nil && len(c.Before.MissingColumns()) > 0 })
}

// Position is where an event begins in a log.
type Position struct {
	File   string
	Offset int64
}

// Read shows the transactions of a relay log from a place on, through the newest file, for
// as long as more is wanted. It ends before one that is still being written.
func Read(from Position, show func(*Transaction) (more bool, err error)) error {
	r := reader{visit: show, tables: map[uint64]*Table{}}
	for path, at := from.File, from.Offset; path != "" && !r.stopped; path, at = nextLogFile(path), 0 {
		if err := readFile(path, at, r.addEvent); err != nil {
			return err
		}
	}
	return nil
}

// nextLogFile is the file behind one, empty: there is none.
func nextLogFile(path string) string {
	base, number := strings.TrimSuffix(path, filepath.Ext(path)), strings.TrimPrefix(filepath.Ext(path), ".")
	n, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return ""
	}
	path = fmt.Sprintf("%s.%0*d", base, len(number), n+1)
	if _, err := os.Stat(path); err != nil {
		return ""
	}
	return path
}

// maxTransactionBytes is how many bytes of one transaction are kept.
const maxTransactionBytes = 256 << 20

// reader puts events together.
type reader struct {
	rowBytes         int // of the rows of this transaction
	visit            func(*Transaction) (bool, error)
	current          *Transaction
	tables           map[uint64]*Table
	cascadesUnlogged bool // foreign keys may have changed rows that are in no event
	stopped          bool
}

func (r *reader) addEvent(e event) error {
	switch e.kind {
	case StartEncryptionEvent:
		return ErrEncrypted
	case FormatEvent, StopEvent, RotateEvent, HeartbeatEvent, Heartbeat2Event, PreviousGTIDsEvent, CheckpointEvent, GTIDListEvent, annotateRowsEvent, rowsQueryEvent:
		return nil
	case GTIDEvent, TaggedGTIDEvent, MariaDBGTIDEvent:
		if err := r.finishTransaction(); err != nil {
			return err
		}
		r.current, r.rowBytes = &Transaction{GTID: gtidOf(e)}, 0
		clear(r.tables)
		return nil
	}
	if r.current == nil { // it began before the place
		return nil
	}
	switch e.kind {
	case XIDEvent, XAPrepareEvent:
		r.current.Prepared = e.kind == XAPrepareEvent && !OnePhase(e.body)
		return r.finishTransaction()
	case QueryEvent:
		return r.addStatement(e)
	case PayloadEvent: // its end is in it too
		r.current.TruncatedReason = Compressed(e.kind)
		return r.finishTransaction()
	}
	if r.current.TruncatedReason == "" {
		if err := r.addRows(e); err != nil {
			r.current.TruncatedReason = err.Error()
		}
	}
	return nil
}

// OnePhase says of an XAPrepareEvent that it commits, too: MySQL ends XA COMMIT … ONE PHASE by
// it, and MariaDB as any other transaction.
func OnePhase(body []byte) bool { return len(body) > 0 && body[0] != 0 }

// finishTransaction shows the transaction whose last event was read.
func (r *reader) finishTransaction() error {
	if r.current == nil {
		return nil
	}
	r.current.Complete = true
	more, err := r.visit(r.current)
	if r.current = nil; err == nil && !more {
		r.stopped, err = true, errDone
	}
	return err
}

func (r *reader) addRows(e event) error {
	switch e.kind {
	case TableMapEvent:
		id, t, err := parseTableMap(e)
		r.tables[id] = t
		return err
	case writeRowsV1, updateRowsV1, deleteRowsV1, writeRowsV2, updateRowsV2, deleteRowsV2, partialUpdateRows:
		if r.rowBytes += len(e.body); r.rowBytes > maxTransactionBytes {
			return fmt.Errorf("more than %d MB of rows", maxTransactionBytes>>20)
		}
		changes, err := parseRowsEvent(e, r.tables)
		if len(changes) > 0 {
			r.cascadesUnlogged = r.cascadesUnlogged || e.kind < writeRowsV2 || e.body[6]&cascadesLogged == 0 // flags follow an id of 6 bytes
			changes[0].Table().Cascades = !r.cascadesUnlogged
		}
		r.current.Changes = append(r.current.Changes, changes...)
		return err
	}
	return errors.New(cmp.Or(Compressed(e.kind), fmt.Sprintf("an event of type %d", e.kind)))
}

// addStatement is any text, of which some only frame a transaction.
func (r *reader) addStatement(e event) error {
	text, err := statementPrefix(e)
	switch {
	case err != nil:
		return err
	case strings.HasPrefix(text, "COMMIT"):
		return r.finishTransaction()
	case !isTransactionControl(text) && r.current.TruncatedReason == "": // also the end of a transaction in two phases, whose rows are locked until then
		r.current.TruncatedReason = "a statement"
	}
	return nil
}

// statementPrefix is how the text of a query event begins.
func statementPrefix(e event) (string, error) {
	c := &cursor{rest: e.body}
	c.take(8)
	schema := int(c.byte())
	c.take(2)
	variables := binary.LittleEndian.Uint16(c.take(2))
	c.take(int(variables) + schema + 1)
	if c.overrun {
		return "", errTruncatedEvent
	}
	return string(c.rest[:min(len(c.rest), 16)]), nil
}

// isTransactionControl says that a statement only frames what a transaction does.
func isTransactionControl(text string) bool {
	word, _, _ := strings.Cut(text, " ")
	return word == "BEGIN" || word == "COMMIT" || word == "SAVEPOINT" || strings.HasPrefix(text, "XA START") || strings.HasPrefix(text, "XA END")
}

func gtidOf(e event) string { return ParseGTID(e.kind, e.server, e.body) }

// ParseGTID is that of a transaction by the event that begins it, as its server writes it; empty
// where that event is shorter than it says.
func ParseGTID(kind byte, server uint32, body []byte) (name string) {
	c := &cursor{rest: body}
	switch kind {
	case GTIDEvent:
		c.take(1)
		id, n := c.take(16), binary.LittleEndian.Uint64(c.take(8))
		name = fmt.Sprintf("%s:%d", UUID(id), n)
	case TaggedGTIDEvent:
		name = parseTaggedGTID(c)
	case MariaDBGTIDEvent:
		n, domain := binary.LittleEndian.Uint64(c.take(8)), binary.LittleEndian.Uint32(c.take(4))
		name = fmt.Sprintf("%d-%d-%d", domain, server, n)
	}
	if c.overrun {
		return ""
	}
	return name
}

// UUID is a server's id as it is written, of its 16 bytes.
func UUID(id []byte) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:16])
}

// parseTaggedGTID is the name in an event that is written as numbered fields, each number and each
// byte of an id packed: of these the flags, the id, the number and the tag are the first.
func parseTaggedGTID(c *cursor) string {
	for range 3 { // version, length, and the last field that a reader must know
		c.varint()
	}
	field := func() uint64 { c.varint(); return c.varint() }
	field()
	id := []byte{byte(field())}
	for len(id) < 16 {
		id = append(id, byte(c.varint()))
	}
	n := field() >> 1 // its lowest bit is the sign
	tag := c.take(int(field()))
	return fmt.Sprintf("%s:%s:%d", UUID(id), tag, n)
}
