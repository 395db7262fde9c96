package rowlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
)

// Table is the content of a table map event.
type Table struct {
	Schema, Name string
	Columns      []Column
	// Cascades means that the log includes the rows that foreign key cascades have changed. That holds for all row
	// events from where reading began up to those of this table.
	Cascades bool

	mapEvent     event
	usesV1Events bool // its rows come in version 1 row events, as MariaDB writes them
}

// Column describes how a column's values are encoded in row events.
type Column struct {
	kind byte
	meta uint16
}

// Column types, as enum_field_types numbers them.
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

// cursor reads the fields of an event. A read past the end returns zeros and sets overrun, so that callers need to check
// only once.
type cursor struct {
	rest    []byte
	overrun bool
}

// take consumes and returns the next n bytes. If there are not that many, it sets overrun and returns up to 16 zero
// bytes.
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

// lengthEncodedInt reads a packed integer of 1 to 9 bytes. A value above MaxEventSize counts as an overrun.
func (c *cursor) lengthEncodedInt() int {
	var size int
	switch first := c.byte(); first {
	case 252:
		size = 2
	case 253:
		size = 3
	case 254:
		size = 8
	default:
		return int(first)
	}

	n := littleEndian(c.take(size))
	if n > MaxEventSize {
		c.overrun = true
		return 0
	}
	return int(n)
}

// varint reads an integer in MySQL's serialization format. The trailing one bits of its first byte count the bytes that
// follow.
func (c *cursor) varint() uint64 {
	first := c.byte()
	following := bits.TrailingZeros8(^first)
	return uint64(first)>>(following+1) | littleEndian(c.take(following))<<max(0, 7-following)
}

// littleEndian decodes an unsigned integer of up to 8 bytes.
func littleEndian(b []byte) uint64 {
	var padded [8]byte
	copy(padded[:], b)
	return binary.LittleEndian.Uint64(padded[:])
}

// parseTableMap decodes a table map event into a table id and the table's name and columns. Even with an error, t is
// not nil and holds the fields that were decoded before the error.
func parseTableMap(e event) (id uint64, t *Table, err error) {
	c := &cursor{rest: e.body}
	id = tableID(c.take(6))
	c.take(2) // flags

	t = &Table{mapEvent: e}
	t.Schema = string(c.take(int(c.byte())))
	c.take(1) // the terminating zero
	t.Name = string(c.take(int(c.byte())))
	c.take(1)

	kinds := c.take(c.lengthEncodedInt())
	metadata := &cursor{rest: c.take(c.lengthEncodedInt())}
	for _, kind := range kinds {
		column, supported := parseColumn(kind, metadata)
		if !supported {
			return id, t, fmt.Errorf("%s.%s has a column of unsupported type %d", t.Schema, t.Name, kind)
		}
		if !column.hasValidMetadata() {
			return id, t, fmt.Errorf("%s.%s has a column of type %d with invalid metadata %d", t.Schema, t.Name, column.kind, column.meta)
		}
		t.Columns = append(t.Columns, column)
	}

	if c.overrun || metadata.overrun || len(metadata.rest) > 0 {
		return id, t, errTruncatedEvent
	}
	return id, t, nil
}

// parseColumn consumes the metadata of a column of the given type.
func parseColumn(kind byte, metadata *cursor) (column Column, supported bool) {
	switch kind {
	case kindTiny, kindShort, kindLong, kindNull, kindTimestamp, kindLongLong, kindInt24, kindDate, kindTime,
		kindDatetime, kindYear, kindNewDate:
		return Column{kind: kind}, true
	case kindFloat, kindDouble, kindBlob, kindTinyBlob, kindMediumBlob, kindLongBlob, kindBlobCompressed, kindGeometry,
		kindJSON, kindVector, kindTimestamp2, kindDatetime2, kindTime2:
		return Column{kind, uint16(metadata.byte())}, true
	case kindVarchar, kindVarString, kindVarcharCompressed, kindBit:
		return Column{kind, binary.LittleEndian.Uint16(metadata.take(2))}, true
	case kindDecimal, kindEnum, kindSet:
		return Column{kind, binary.BigEndian.Uint16(metadata.take(2))}, true
	case kindString:
		return decodeStringColumn(binary.BigEndian.Uint16(metadata.take(2))), true
	}
	return Column{}, false
}

// hasValidMetadata reports whether the metadata is possible for the column's type.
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

// decodeStringColumn decodes the metadata of a MYSQL_TYPE_STRING column. The first byte is the real type: CHAR, ENUM or
// SET. The second is the column's length in bytes. If the length exceeds 255, its two upper bits are stored, inverted,
// in the first byte.
func decodeStringColumn(meta uint16) Column {
	realKind, length := byte(meta>>8), meta&0xff
	if realKind&0x30 != 0x30 {
		return Column{kind: realKind | 0x30, meta: length | uint16(realKind&0x30^0x30)<<4}
	}
	return Column{kind: realKind, meta: length}
}

// tableID decodes a table id of six bytes, in little-endian order.
func tableID(b []byte) uint64 {
	return uint64(binary.LittleEndian.Uint32(b)) | uint64(binary.LittleEndian.Uint16(b[4:]))<<32
}

// readValueSize returns the size of the column's next value, and consumes its length prefix if it has one.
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
	return int(littleEndian(in.take(prefix)))
}
