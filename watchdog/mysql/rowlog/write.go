package rowlog

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
)

// Flags of a row event.
const (
	lastOfStatement = 1
	noForeignKeys   = 2 // foreign keys are not checked
	// cascadesLogged means that the log includes the rows that foreign keys have changed. MySQL sets it from 9.6 on,
	// unless innodb_native_foreign_keys is on. MariaDB never does.
	cascadesLogged = 16
)

// FormatDescription returns a log's format description event in base64, for a BINLOG statement. The event is changed to
// declare that later events have no checksums. A session must execute such an event, taken from the server that wrote
// the row events, before it executes any of those. An encrypted log is read through server; see [Open].
func FormatDescription(ctx context.Context, server Server, path string) (text string, err error) {
	err = readFile(ctx, server, path, 0, func(e event) error {
		raw := e.bytes()
		raw[flagsAt] = 0
		raw[len(raw)-1] = 0                            // the following events have no checksums
		raw = binary.LittleEndian.AppendUint32(raw, 0) // a format description event itself always has a checksum field
		text = encodeEvent(raw)
		return errDone
	})
	if err == nil && text == "" {
		err = fmt.Errorf("%s has no events", path)
	}
	return text, err
}

// Statements encodes row changes as base64 arguments for BINLOG statements, and keeps their order. Consecutive changes
// with the same table, type and columns share a statement, until its rows reach about maxBytes.
func Statements(changes []Change, maxBytes int) (statements []string) {
	for len(changes) > 0 {
		n, size := 1, changes[0].Size()
		for n < len(changes) && changes[n].fitsSameEvent(changes[0]) && size+changes[n].Size() < maxBytes {
			size += changes[n].Size()
			n++
		}

		tableMap := changes[0].Table().mapEvent.bytes()
		statements = append(statements, encodeEvent(tableMap)+"\n"+encodeEvent(rowsEvent(changes[:n])))
		changes = changes[n:]
	}
	return statements
}

// Table returns the table of the changed row.
func (c Change) Table() *Table {
	if c.Before != nil {
		return c.Before.Table
	}
	return c.After.Table
}

// fitsSameEvent reports whether two changes have the same table, type and columns.
func (c Change) fitsSameEvent(o Change) bool {
	same := func(a, b *Image) bool {
		return (a == nil) == (b == nil) && (a == nil || string(a.columnBitmap) == string(b.columnBitmap))
	}
	return c.Table() == o.Table() && same(c.Before, o.Before) && same(c.After, o.After)
}

// rowsEvent builds one row event from changes of the same table, type and columns.
func rowsEvent(changes []Change) []byte {
	first := changes[0]
	t := first.Table()
	kind := byte(updateRowsV2)
	switch {
	case first.Before == nil:
		kind = writeRowsV2
	case first.After == nil:
		kind = deleteRowsV2
	}

	body := slices.Clone(t.mapEvent.body[:6]) // the table id
	body = append(body, lastOfStatement|noForeignKeys, 0)
	if t.usesV1Events {
		kind -= writeRowsV2 - writeRowsV1
	} else {
		body = append(body, 2, 0) // no extra data beyond its own length
	}

	body = append(body, encodeLength(len(t.Columns))...)
	for _, image := range []*Image{first.Before, first.After} {
		if image != nil {
			body = append(body, image.columnBitmap...)
		}
	}
	for _, change := range changes {
		for _, image := range []*Image{change.Before, change.After} {
			if image != nil {
				body = append(body, image.raw...)
			}
		}
	}

	raw := slices.Concat(t.mapEvent.head, body)
	raw[TypeOffset] = kind
	return raw
}

// Inverse returns the changes that undo the given ones, in reverse order.
func Inverse(changes []Change) []Change {
	out := make([]Change, 0, len(changes))
	for _, c := range slices.Backward(changes) {
		out = append(out, Change{Before: c.After, After: c.Before})
	}
	return out
}

// bytes returns a copy of the event's header and body, without a checksum.
func (e event) bytes() []byte { return append(append([]byte(nil), e.head...), e.body...) }

// encodeLength encodes a packed integer of up to 16 bits.
func encodeLength(n int) []byte {
	if n < 251 {
		return []byte{byte(n)}
	}
	return []byte{252, byte(n), byte(n >> 8)}
}

// encodeEvent sets an event's length field, and returns the event in base64.
func encodeEvent(rawEvent []byte) string {
	binary.LittleEndian.PutUint32(rawEvent[LengthOffset:], uint32(len(rawEvent))) //nolint:gosec // at most a gigabyte
	return base64.StdEncoding.EncodeToString(rawEvent)
}

// triggersRan is a table map flag. It means that the source's triggers have run and their changes are in the log, so
// MariaDB runs the replica's only if that is enforced. MySQL ignores it, and never runs triggers for row events.
const triggersRan = 1 << 14

// DisableTriggers sets a flag in the table's map event which says that its triggers have already run. The server then
// fires no triggers when it applies the BINLOG statements that [Statements] builds for this table.
func (t *Table) DisableTriggers() { t.mapEvent.body[7] |= triggersRan >> 8 } // flags follow an id of 6 bytes
