package rowlog

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Change is one row's change in a row event. Before is nil for an INSERT, and After for a DELETE.
type Change struct {
	Before, After *Image
}

// Image is the before or after image of a row, in the binary log's encoding.
type Image struct {
	Table        *Table
	columnBitmap []byte // the columns that are present
	partialJSON  bool   // JSON columns may contain only their changes
	raw          []byte // the NULL bitmap of the present columns, followed by their other values
}

func bitIsSet(set []byte, n int) bool { return set[n/8]>>(n%8)&1 == 1 }

// MissingColumns returns the indexes of the columns that are absent or may be incomplete.
func (i *Image) MissingColumns() (columns []int) {
	for n := range i.Table.Columns {
		if !bitIsSet(i.columnBitmap, n) || i.partialJSON {
			columns = append(columns, n)
		}
	}
	return columns
}

// parseRowsEvent returns the changes in a write, update or delete event. tables has the preceding table maps by id.
func parseRowsEvent(e event, tables map[uint64]*Table) ([]Change, error) {
	c := &cursor{rest: e.body}
	t := tables[tableID(c.take(6))]
	c.take(2) // flags
	if e.kind >= writeRowsV2 {
		extraLength := int(binary.LittleEndian.Uint16(c.take(2))) // includes these two bytes
		c.take(extraLength - 2)
	}
	if columns := c.lengthEncodedInt(); c.overrun || t == nil || columns != len(t.Columns) {
		return nil, fmt.Errorf("%w, or its table map is missing", errTruncatedEvent)
	}
	t.usesV1Events = e.kind < writeRowsV2

	isUpdate := e.kind == updateRowsV1 || e.kind == updateRowsV2 || e.kind == partialUpdateRows
	isInsert := e.kind == writeRowsV1 || e.kind == writeRowsV2
	bitmapSize := (len(t.Columns) + 7) / 8
	firstColumns := c.take(bitmapSize)
	var afterColumns []byte
	if isUpdate {
		afterColumns = c.take(bitmapSize)
	}

	var changes []Change
	for len(c.rest) > 0 && !c.overrun {
		unread := len(c.rest)
		first, err := t.parseImage(c, firstColumns)
		if err != nil {
			return nil, err
		}

		switch {
		case isUpdate:
			partialJSON := e.kind == partialUpdateRows && t.parsePartialJSONOptions(c)
			after, err := t.parseImage(c, afterColumns)
			if err != nil {
				return nil, err
			}
			after.partialJSON = partialJSON
			changes = append(changes, Change{Before: first, After: after})
		case isInsert:
			changes = append(changes, Change{After: first})
		default:
			changes = append(changes, Change{Before: first})
		}

		if len(c.rest) == unread {
			return nil, errors.New("a row event has data, but no columns")
		}
	}

	if c.overrun {
		return nil, errTruncatedEvent
	}
	return changes, nil
}

// parseImage consumes one row image that has the columns in columnBitmap.
func (t *Table) parseImage(c *cursor, columnBitmap []byte) (*Image, error) {
	start := c.rest
	nulls := c.take(t.nullBitmapSize(columnBitmap))

	present := 0
	for n, column := range t.Columns {
		if !bitIsSet(columnBitmap, n) {
			continue
		}
		if !c.overrun && !bitIsSet(nulls, present) {
			c.take(column.readValueSize(c))
		}
		present++
	}

	if c.overrun {
		return nil, errTruncatedEvent
	}
	return &Image{Table: t, columnBitmap: columnBitmap, raw: start[:len(start)-len(c.rest)]}, nil
}

// nullBitmapSize returns the size in bytes of a row image's NULL bitmap, which has one bit for each column in
// columnBitmap.
func (t *Table) nullBitmapSize(columnBitmap []byte) int {
	present := 0
	for n := range t.Columns {
		if bitIsSet(columnBitmap, n) {
			present++
		}
	}
	return (present + 7) / 8
}

// parsePartialJSONOptions consumes the options before an after image, and reports whether the image's JSON values may
// be partial updates (binlog_row_value_options). A partial update has a length prefix like any other value, so the
// image is parsed as usual.
func (t *Table) parsePartialJSONOptions(c *cursor) bool {
	if c.lengthEncodedInt() == 0 {
		return false
	}

	jsonColumns := 0
	for _, column := range t.Columns {
		if column.kind == kindJSON {
			jsonColumns++
		}
	}
	c.take((jsonColumns + 7) / 8)
	return true
}

// columnValue returns a column's encoded value without its length prefix, or nil for NULL. ok is false if the image
// lacks the column.
func (i *Image) columnValue(index int) (value []byte, ok bool) {
	c := &cursor{rest: i.raw}
	nulls := c.take(i.Table.nullBitmapSize(i.columnBitmap))

	present := 0
	for n, column := range i.Table.Columns {
		if !bitIsSet(i.columnBitmap, n) {
			continue
		}

		value = nil
		if !bitIsSet(nulls, present) {
			value = c.take(column.readValueSize(c))
		}
		if n == index {
			return value, !c.overrun
		}
		present++
	}
	return nil, false
}

// Size returns the approximate number of bytes that the change takes in the log.
func (c Change) Size() (n int) {
	for _, i := range []*Image{c.Before, c.After} {
		if i != nil {
			n += len(i.raw)
		}
	}
	return n
}
