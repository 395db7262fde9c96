package rowlog

import (
	"fmt"
	"slices"
	"time"
)

// Cell is one column of a row image.
type Cell struct {
	// Logged is false if the image lacks the column, or may have only a part of its value.
	Logged bool
	// Raw is the value in the log's encoding, for [Column.Decode]. It is nil for NULL.
	Raw []byte
}

// Cells returns a cell for each of the table's columns.
func (i *Image) Cells() []Cell {
	c := &cursor{rest: i.raw}
	nulls := c.take(i.Table.nullBitmapSize(i.columnBitmap))

	cells := make([]Cell, len(i.Table.Columns))
	present := 0
	for n, column := range i.Table.Columns {
		if !bitIsSet(i.columnBitmap, n) {
			continue
		}
		cells[n].Logged = !i.partialJSON || column.kind != kindJSON
		if !bitIsSet(nulls, present) {
			cells[n].Raw = c.take(column.readValueSize(c))
		}
		present++
	}
	return cells
}

// HasPartialJSON reports whether JSON columns may hold only their changes (binlog_row_value_options).
func (i *Image) HasPartialJSON() bool { return i.partialJSON }

// kindsOfDataTypes has the column types with which each DATA_TYPE of information_schema is logged.
var kindsOfDataTypes = map[string][]byte{
	"tinyint": {kindTiny}, "smallint": {kindShort}, "mediumint": {kindInt24}, "int": {kindLong}, "bigint": {kindLongLong},
	"decimal": {kindDecimal}, "float": {kindFloat}, "double": {kindDouble}, "bit": {kindBit}, "enum": {kindEnum}, "set": {kindSet},
	"year": {kindYear}, "date": {kindDate, kindNewDate},
	"time": {kindTime2, kindTime}, "datetime": {kindDatetime2, kindDatetime}, "timestamp": {kindTimestamp2, kindTimestamp},
	"char": {kindString}, "binary": {kindString}, "uuid": {kindString}, "inet4": {kindString}, "inet6": {kindString},
	"varchar": varcharKinds, "varbinary": varcharKinds, "vector": {kindVector, kindVarchar},
	"tinytext": blobKinds, "text": blobKinds, "mediumtext": blobKinds, "longtext": blobKinds,
	"tinyblob": blobKinds, "blob": blobKinds, "mediumblob": blobKinds, "longblob": blobKinds,
	"json": {kindJSON}, "geometry": {kindGeometry}, "point": {kindGeometry}, "linestring": {kindGeometry}, "polygon": {kindGeometry},
	"multipoint": {kindGeometry}, "multilinestring": {kindGeometry}, "multipolygon": {kindGeometry},
	"geometrycollection": {kindGeometry}, "geomcollection": {kindGeometry},
}

var (
	varcharKinds = []byte{kindVarchar, kindVarString, kindVarcharCompressed}
	blobKinds    = []byte{kindBlob, kindBlobCompressed}
)

// Decodes reports whether [Column.Decode] is right for a column with this DATA_TYPE and DATETIME_PRECISION. It is not for
// fractional seconds in the format of MariaDB 5.3, whose size the log does not give.
func (c Column) Decodes(dataType string, fractionDigits int) bool {
	if !slices.Contains(kindsOfDataTypes[dataType], c.kind) {
		return false
	}
	switch c.kind {
	case kindTime, kindDatetime, kindTimestamp, kindTime2, kindDatetime2, kindTimestamp2:
		return int(c.meta) == fractionDigits
	}
	return true
}

// Decode returns numbers and times as text, a TIMESTAMP in UTC, and ENUM, SET and BIT as their numbers. All other values
// are returned as their bytes, uncompressed; for MySQL's JSON, see [ParseJSON]. CHAR and BINARY lack their padding.
func (c Column) Decode(raw []byte, unsigned bool) ([]byte, error) {
	switch c.kind {
	case kindVarchar, kindVarString, kindString, kindBlob, kindGeometry, kindVector, kindJSON:
		return raw, nil
	case kindVarcharCompressed, kindBlobCompressed:
		if len(raw) > 0 && raw[0] != 0 {
			return inflate(raw)
		}
		return raw[min(1, len(raw)):], nil
	case kindTime, kindDatetime, kindTimestamp:
		return []byte(c.oldTemporalText(raw)), nil
	}
	text, err := c.text(raw, unsigned)
	return []byte(text), err
}

// oldTemporalText formats a value in the format from before MySQL 5.6, in which times are decimal numbers such as hhmmss.
func (c Column) oldTemporalText(raw []byte) string {
	n := littleEndian(raw)
	clock := func(n uint64) string { return fmt.Sprintf("%02d:%02d:%02d", n/10000, n/100%100, n%100) }

	switch {
	case c.kind == kindTime && n >= 1<<23:
		return "-" + clock(1<<24-n)
	case c.kind == kindTime:
		return clock(n)
	case c.kind == kindTimestamp && n != 0:
		return time.Unix(int64(n), 0).UTC().Format(time.DateTime)
	}
	return fmt.Sprintf("%04d-%02d-%02d %s", n/1e10, n/1e8%100, n/1e6%100, clock(n%1e6))
}
