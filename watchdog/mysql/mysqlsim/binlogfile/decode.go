package binlogfile

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"time"
)

// Log is the content of a binary log.
type Log struct {
	Previous     string // the GTIDs before it
	Transactions []Transaction
	InUse        bool
	// End is the offset after the last complete transaction, or after the last
	// event outside one. A torn tail begins there.
	End int64
}

// Decode reads a log that a Format has written. It ignores an incomplete event
// or transaction at the end, and fails on a wrong checksum.
func Decode(file []byte) (Log, error) {
	if !bytes.HasPrefix(file, []byte(magic)) {
		return Log{}, errors.New("not a binary log")
	}

	d := decoder{log: Log{End: int64(len(magic))}}
	for offset := len(magic); ; {
		event := firstEvent(file[offset:])
		if event == nil {
			return d.log, nil
		}
		if err := d.add(event, int64(offset)); err != nil {
			return d.log, fmt.Errorf("event at %d: %w", offset, err)
		}

		offset += len(event)
		if d.open == nil {
			d.log.End = int64(offset)
		}
	}
}

// DecodeRows reads the argument of a BINLOG statement, after base64: table maps
// and row events without checksums. A format description has no changes.
func DecodeRows(events []byte) ([]RowChange, error) {
	d := decoder{open: &Transaction{}}
	for len(events) > 0 {
		event := firstEvent(events)
		if event == nil {
			return nil, errMalformed
		}

		body := fields{rest: event[headerSize:]}
		if kind := event[4]; kind != formatEvent {
			d.addRows(kind, &body)
		}
		if body.malformed {
			return nil, errMalformed
		}
		events = events[len(event):]
	}
	return d.open.Changes, nil
}

var errMalformed = errors.New("malformed or unsupported event")

// firstEvent returns nil unless data begins with a complete event.
func firstEvent(data []byte) []byte {
	if len(data) < headerSize {
		return nil
	}
	length := int(le.Uint32(data[9:]))
	if length < headerSize+checksumSize || length > len(data) {
		return nil
	}
	return data[:length]
}

// fields reads the body of an event. Beyond its end it returns zeros.
type fields struct {
	rest      []byte
	malformed bool
}

func (f *fields) take(n int) []byte {
	if n > len(f.rest) {
		f.rest, f.malformed = make([]byte, n), true
	}
	taken := f.rest[:n]
	f.rest = f.rest[n:]
	return taken
}

func (f *fields) uint32() uint32 { return le.Uint32(f.take(4)) }

func (f *fields) uint64() uint64 { return le.Uint64(f.take(8)) }

func (f *fields) int64() int64 { return int64(f.uint64()) }

func (f *fields) uuid() string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", f.take(4), f.take(2), f.take(2), f.take(2), f.take(6))
}

func (f *fields) name() string {
	name := f.take(int(f.take(1)[0]))
	f.take(1)
	return string(name)
}

func (f *fields) expect(values ...byte) {
	if !bytes.Equal(f.take(len(values)), values) {
		f.malformed = true
	}
}

func (f *fields) row() *Row {
	if f.take(1)[0]&allColumns != 0 { // NULL
		f.malformed = true
	}
	return &Row{ID: f.int64(), V: f.int64()}
}

type decoder struct {
	log           Log
	open          *Transaction
	schema, table string // of the last table map
}

func (d *decoder) add(event []byte, offset int64) error {
	kind, end := event[4], len(event)-checksumSize
	if kind != formatEvent && crc32.ChecksumIEEE(event[:end]) != le.Uint32(event[end:]) {
		return errors.New("wrong checksum")
	}

	body := fields{rest: event[headerSize:end]}
	switch kind {
	case formatEvent:
		d.log.InUse = event[InUseFlagOffset-len(magic)]&flagInUse != 0
	case previousGTIDsEvent:
		d.log.Previous = decodeGTIDSet(&body)
	case gtidListEvent:
		d.log.Previous = decodeGTIDList(&body)
	case rotateEvent, stopEvent:
	case gtidEvent, mariaDBGTIDEvent:
		d.open = &Transaction{ServerID: le.Uint32(event[5:]), Time: time.Unix(int64(le.Uint32(event)), 0), Start: offset}
		d.open.decodeGTID(kind, &body)
	default:
		if d.open == nil {
			return errMalformed
		}
		if d.addContent(kind, &body) {
			d.open.End = offset + int64(len(event))
			d.log.Transactions = append(d.log.Transactions, *d.open)
			d.open = nil
		}
	}

	if body.malformed {
		return errMalformed
	}
	return nil
}

func (t *Transaction) decodeGTID(kind byte, body *fields) {
	if kind == mariaDBGTIDEvent {
		t.Sequence, t.Domain = body.uint64(), body.uint32()
		return
	}

	body.take(1) // flags
	t.UUID, t.Sequence = body.uuid(), body.uint64()
	body.take(17) // the logical clock
	t.Time = time.UnixMicro(body.int64() & (1<<55 - 1))
}

// addContent adds an event to the open transaction, and reports whether it is the last.
func (d *decoder) addContent(kind byte, body *fields) (last bool) {
	switch kind {
	case xidEvent:
		return true
	case queryEvent:
		body.take(queryPrefixSize)
		text := string(body.rest)
		if text != "BEGIN" && text != "COMMIT" {
			d.open.Statement = text
		}
		return text != "BEGIN"
	}
	d.addRows(kind, body)
	return false
}

// addRows reads a table map or a row event.
func (d *decoder) addRows(kind byte, body *fields) {
	body.take(8) // table id and flags
	operation := kind - writeRowsV1
	switch {
	case kind == tableMapEvent:
		d.schema, d.table = body.name(), body.name()
		body.expect(columnCount, typeBigint, typeBigint)
		return
	case kind >= writeRowsV2:
		operation = kind - writeRowsV2
		body.expect(2, 0)
	}

	body.expect(columnCount)
	body.take(1) // the columns that are present
	if operation == updateRows {
		body.take(1)
	}
	if operation > deleteRows {
		body.malformed = true
	}

	for len(body.rest) > 0 && !body.malformed {
		change := RowChange{Schema: d.schema, Table: d.table}
		if operation != writeRows {
			change.Before = body.row()
		}
		if operation != deleteRows {
			change.After = body.row()
		}
		d.open.Changes = append(d.open.Changes, change)
	}
}

func decodeGTIDList(body *fields) string {
	var gtids []string
	for n := body.uint32(); n > 0 && !body.malformed; n-- {
		gtids = append(gtids, fmt.Sprintf("%d-%d-%d", body.uint32(), body.uint32(), body.uint64()))
	}
	return strings.Join(gtids, ",")
}

func decodeGTIDSet(body *fields) string {
	var sources []string
	for n := body.uint64(); n > 0 && !body.malformed; n-- {
		parts := []string{body.uuid()}
		for n := body.uint64(); n > 0 && !body.malformed; n-- {
			first, last := body.uint64(), body.uint64()-1
			if first == last {
				parts = append(parts, fmt.Sprint(first))
			} else {
				parts = append(parts, fmt.Sprintf("%d-%d", first, last))
			}
		}
		sources = append(sources, strings.Join(parts, ":"))
	}
	return strings.Join(sources, ",")
}
