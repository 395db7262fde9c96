package rowlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
)

// Table is a table as the events of one transaction describe it.
type Table struct {
	Schema, Name string
	Columns      []Column
	// Cascades says that the log has the rows, too, which foreign keys have changed with those
	// of any table, from where it was read on to here.
	Cascades     bool
	mapEvent     event
	usesV1Events bool // its rows come in events of the older kind, as MariaDB writes them
}

// Column is how a table's column is written into events.
type Column struct {
	kind byte
	meta uint16
}

// Kinds of columns, as the servers number them.
const (
	kindTiny       = 1
	kindShort      = 2
	kindLong       = 3
	kindFloat      = 4
	kindDouble     = 5
	kindNull       = 6
	kindTimestamp  = 7
	kindLongLong   = 8
	kindInt24      = 9
	kindDate       = 10
	kindTime       = 11
	kindDatetime   = 12
	kindYear       = 13
	kindNewDate    = 14
	kindVarchar    = 15
	kindBit        = 16
	kindTimestamp2 = 17
	kindDatetime2  = 18
	kindTime2      = 19
	kindVector     = 242
	kindJSON       = 245
	kindDecimal    = 246
	kindEnum       = 247
	kindSet        = 248
	kindTinyBlob   = 249
	kindMediumBlob = 250
	kindLongBlob   = 251
	kindBlob       = 252
	kindVarString  = 253
	kindString     = 254
	kindGeometry   = 255

	kindBlobCompressed    = 140 // MariaDB's compressed columns
	kindVarcharCompressed = 141
)

var errTruncatedEvent = errors.New("an event is truncated")

// cursor reads an event; after a read past its end all others are of no use, and bad.
type cursor struct {
	rest    []byte
	overrun bool
}

func (c *cursor) take(n int) []byte {
	if n < 0 || n > len(c.rest) {
		c.overrun = true
		return make([]byte, max(0, min(n, 16)))
	}
	out := c.rest[:n]
	c.rest = c.rest[n:]
	return out
}

func (c *cursor) byte() byte { return c.take(1)[0] }

// lengthEncodedInt is one of 1 to 9 bytes, as lengths are written.
func (c *cursor) lengthEncodedInt() int {
	size := map[byte]int{252: 2, 253: 3, 254: 8}
	first := c.byte()
	if size[first] == 0 {
		return int(first)
	}
	b := make([]byte, 8)
	copy(b, c.take(size[first]))
	n := binary.LittleEndian.Uint64(b)
	if n > MaxEventSize {
		c.overrun = true
		return 0
	}
	return int(n)
}

// varint is a number whose first byte says by the ones at its low end how many more follow.
func (c *cursor) varint() uint64 {
	first := c.byte()
	more := bits.TrailingZeros8(^first)
	rest := make([]byte, 8)
	copy(rest, c.take(more))
	return uint64(first)>>(more+1) | binary.LittleEndian.Uint64(rest)<<max(0, 7-more)
}

func parseTableMap(e event) (id uint64, t *Table, err error) {
	c := &cursor{rest: e.body}
	id = tableID(c.take(6))
	c.take(2)
	t = &Table{mapEvent: e}
	t.Schema = string(c.take(int(c.byte())))
	c.take(1)
	t.Name = string(c.take(int(c.byte())))
	c.take(1)
	kinds := c.take(c.lengthEncodedInt())
	metas := &cursor{rest: c.take(c.lengthEncodedInt())}
	for _, kind := range kinds {
		column := Column{kind: kind}
		switch kind {
		case kindFloat, kindDouble, kindBlob, kindTinyBlob, kindMediumBlob, kindLongBlob, kindBlobCompressed, kindGeometry, kindJSON, kindVector, kindTimestamp2, kindDatetime2, kindTime2:
			column.meta = uint16(metas.byte())
		case kindVarchar, kindVarString, kindVarcharCompressed, kindBit:
			column.meta = binary.LittleEndian.Uint16(metas.take(2))
		case kindDecimal, kindString, kindEnum, kindSet:
			column.meta = binary.BigEndian.Uint16(metas.take(2))
		case kindTiny, kindShort, kindLong, kindNull, kindTimestamp, kindLongLong, kindInt24, kindDate, kindTime, kindDatetime, kindYear, kindNewDate:
		default:
			return id, t, fmt.Errorf("%s.%s has a column of unsupported type %d", t.Schema, t.Name, kind)
		}
		if kind == kindString {
			column = decodeStringColumn(column.meta)
		}
		if !column.hasValidMetadata() {
			return id, t, fmt.Errorf("%s.%s has a column of type %d with invalid metadata %d", t.Schema, t.Name, column.kind, column.meta)
		}
		t.Columns = append(t.Columns, column)
	}
	if c.overrun || metas.overrun || len(metas.rest) > 0 {
		return id, t, errTruncatedEvent
	}
	return id, t, nil
}

// hasValidMetadata says that a column's values can have that size.
func (c Column) hasValidMetadata() bool {
	high, low := c.meta>>8, c.meta&0xff
	switch c.kind {
	case kindDecimal:
		return high > 0 && high <= 65 && low <= high
	case kindTimestamp2, kindDatetime2, kindTime2:
		return c.meta <= 6
	case kindEnum, kindSet:
		return low > 0 && low <= 8
	case kindBit:
		return low < 8 && high <= 8 && c.meta > 0
	case kindBlob, kindTinyBlob, kindMediumBlob, kindLongBlob, kindBlobCompressed, kindGeometry, kindJSON, kindVector:
		return c.meta > 0 && c.meta <= 4
	}
	return true
}

// decodeStringColumn: a CHAR's event says in its first byte also that it is an ENUM or a SET, and
// in two bits of it, the other way round, that it has more than 255 bytes.
func decodeStringColumn(meta uint16) Column {
	first, length := byte(meta>>8), meta&0xff
	if first&0x30 != 0x30 {
		return Column{kind: first | 0x30, meta: length | uint16(first&0x30^0x30)<<4}
	}
	return Column{kind: first, meta: length}
}

func tableID(b []byte) uint64 {
	return uint64(binary.LittleEndian.Uint32(b)) | uint64(binary.LittleEndian.Uint16(b[4:]))<<32
}

// readValueSize takes a value's length off the cursor, where it is written, and says how long the
// value is.
func (c Column) readValueSize(in *cursor) int {
	prefix := 0
	switch c.kind {
	case kindNull:
		return 0
	case kindTiny, kindYear:
		return 1
	case kindShort:
		return 2
	case kindInt24, kindDate, kindTime, kindNewDate:
		return 3
	case kindLong, kindFloat, kindTimestamp:
		return 4
	case kindLongLong, kindDouble, kindDatetime:
		return 8
	case kindTimestamp2:
		return 4 + int(c.meta+1)/2
	case kindDatetime2:
		return 5 + int(c.meta+1)/2
	case kindTime2:
		return 3 + int(c.meta+1)/2
	case kindEnum, kindSet:
		return int(c.meta & 0xff)
	case kindBit:
		return int(c.meta>>8) + int(c.meta&0xff+7)/8
	case kindDecimal:
		return decimalSize(int(c.meta>>8), int(c.meta&0xff))
	case kindVarchar, kindVarString, kindVarcharCompressed, kindString:
		prefix = 1
		if c.meta > 255 {
			prefix = 2
		}
	case kindBlob, kindTinyBlob, kindMediumBlob, kindLongBlob, kindBlobCompressed, kindGeometry, kindJSON, kindVector:
		prefix = int(c.meta)
	}
	b := make([]byte, 4)
	copy(b, in.take(prefix))
	return int(binary.LittleEndian.Uint32(b))
}
