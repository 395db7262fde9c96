package rowlog

import (
	"encoding/base64"
	"encoding/binary"
	"slices"
)

// What an event of rows may ask of the server: this was its statement's last event, and
// foreign keys are not looked at. MySQL from 9.6 on says in it that foreign keys changed rows
// above the storage engine, so that the log has these, too.
// It does not with innodb_native_foreign_keys, and MariaDB never does.
const (
	lastOfStatement = 1
	noForeignKeys   = 2
	cascadesLogged  = 16
)

// FormatDescription is the event that a session must be given before any rows, from a log of the same
// server.
func FormatDescription(path string) (text string, err error) {
	err = readFile(path, 0, func(e event) error {
		whole := e.bytes()
		whole[flagsAt] = 0
		whole[len(whole)-1] = 0 // the events after it have no checksums; it has one all the same
		whole = binary.LittleEndian.AppendUint32(whole, 0)
		text = encode(whole)
		return errDone
	})
	return text, err
}

// Statements are BINLOG statements' texts that change rows as they were changed, in this
// order, to about so many bytes each.
func Statements(changes []Change, most int) (out []string) {
	for len(changes) > 0 {
		n, size := 1, changes[0].Size()
		for n < len(changes) && changes[n].fitsSameEvent(changes[0]) && size+changes[n].Size() < most {
			size += changes[n].Size()
			n++
		}
		out = append(out, encode(changes[0].Table().mapEvent.bytes())+"\n"+encode(rowsEvent(changes[:n])))
		changes = changes[n:]
	}
	return out
}

// Table is whose row it is.
func (c Change) Table() *Table {
	if c.Before != nil {
		return c.Before.Table
	}
	return c.After.Table
}

// fitsSameEvent says that two changes may be in one event.
func (c Change) fitsSameEvent(o Change) bool {
	same := func(a, b *Image) bool {
		return (a == nil) == (b == nil) && (a == nil || string(a.columnBitmap) == string(b.columnBitmap))
	}
	return c.Table() == o.Table() && same(c.Before, o.Before) && same(c.After, o.After)
}

// rowsEvent is the event that has rows of one table changed in one way.
func rowsEvent(changes []Change) []byte {
	first, t := changes[0], changes[0].Table()
	kind := byte(updateRowsV2)
	switch {
	case first.Before == nil:
		kind = writeRowsV2
	case first.After == nil:
		kind = deleteRowsV2
	}
	body := append([]byte(nil), t.mapEvent.body[:6]...)
	body = append(body, lastOfStatement|noForeignKeys, 0)
	if t.usesV1Events {
		kind -= writeRowsV2 - writeRowsV1
	} else {
		body = append(body, 2, 0) // nothing more than its own length
	}
	body = append(body, encodeLength(len(t.Columns))...)
	for _, i := range []*Image{first.Before, first.After} {
		if i != nil {
			body = append(body, i.columnBitmap...)
		}
	}
	for _, c := range changes {
		for _, i := range []*Image{c.Before, c.After} {
			if i != nil {
				body = append(body, i.raw...)
			}
		}
	}
	whole := append(append([]byte(nil), t.mapEvent.head...), body...)
	whole[TypeOffset] = kind
	return whole
}

// Inverse are the changes that take others back, the last first.
func Inverse(changes []Change) []Change {
	out := make([]Change, 0, len(changes))
	for _, c := range slices.Backward(changes) {
		out = append(out, Change{Before: c.After, After: c.Before})
	}
	return out
}

func (e event) bytes() []byte { return append(append([]byte(nil), e.head...), e.body...) }

func encodeLength(n int) []byte {
	if n < 251 {
		return []byte{byte(n)}
	}
	return []byte{252, byte(n), byte(n >> 8)}
}

func encode(whole []byte) string {
	binary.LittleEndian.PutUint32(whole[LengthOffset:], uint32(len(whole))) //nolint:gosec // at most a gigabyte
	return base64.StdEncoding.EncodeToString(whole)
}
