package rowlog

import "fmt"

// Change is what an event says of one row: nothing before an INSERT, and nothing after a
// DELETE.
type Change struct {
	Before, After *Image
}

// Image is a row as it was at the source.
type Image struct {
	Table        *Table
	columnBitmap []byte // a bit for each column that it has
	partialJSON  bool   // of a document it may have what has changed alone
	raw          []byte // which of those are NULL, a bit each, and the values of the others
}

func bitIsSet(set []byte, n int) bool { return set[n/8]>>(n%8)&1 == 1 }

// MissingColumns are the columns that it does not have, or not as a whole.
func (i *Image) MissingColumns() (columns []int) {
	for n := range i.Table.Columns {
		if !bitIsSet(i.columnBitmap, n) || i.partialJSON {
			columns = append(columns, n)
		}
	}
	return columns
}

// parseRowsEvent reads the changes of one event.
func parseRowsEvent(e event, tables map[uint64]*Table) ([]Change, error) {
	c := &cursor{rest: e.body}
	t := tables[tableID(c.take(6))]
	c.take(2)
	if e.kind >= writeRowsV2 {
		if extra := c.take(2); !c.overrun {
			c.take(int(extra[0]) + int(extra[1])<<8 - 2)
		}
	}
	if n := c.lengthEncodedInt(); c.overrun || t == nil || n != len(t.Columns) {
		return nil, fmt.Errorf("%w, or its table map is missing", errTruncatedEvent)
	}
	t.usesV1Events = e.kind < writeRowsV2
	bitmap := (len(t.Columns) + 7) / 8
	update := e.kind == updateRowsV1 || e.kind == updateRowsV2 || e.kind == partialUpdateRows
	has := c.take(bitmap)
	hasAfter := has
	if update {
		hasAfter = c.take(bitmap)
	}
	var out []Change
	for len(c.rest) > 0 && !c.overrun {
		one, err := t.parseImage(c, has)
		if err != nil {
			return nil, err
		}
		change := Change{Before: one}
		switch {
		case update:
			diffs := e.kind == partialUpdateRows && t.parsePartialJSONOptions(c)
			if change.After, err = t.parseImage(c, hasAfter); err == nil {
				change.After.partialJSON = diffs
			}
		case e.kind == writeRowsV1, e.kind == writeRowsV2:
			change = Change{After: one}
		}
		if err != nil {
			return nil, err
		}
		out = append(out, change)
	}
	if c.overrun {
		return nil, errTruncatedEvent
	}
	return out, nil
}

// parseImage cuts one row out.
func (t *Table) parseImage(c *cursor, has []byte) (*Image, error) {
	begin, there := c.rest, 0
	for n := range t.Columns {
		if bitIsSet(has, n) {
			there++
		}
	}
	nulls := c.take((there + 7) / 8)
	there = 0
	for n, column := range t.Columns {
		if !bitIsSet(has, n) {
			continue
		}
		if there++; c.overrun || bitIsSet(nulls, there-1) {
			continue
		}
		c.take(column.readValueSize(c))
	}
	if c.overrun {
		return nil, errTruncatedEvent
	}
	return &Image{Table: t, columnBitmap: has, raw: begin[:len(begin)-len(c.rest)]}, nil
}

// parsePartialJSONOptions reads what comes before the new state of a row whose JSON may be written as
// differences (binlog_row_value_options), and says whether it is. These are as long as they
// say, like any value.
func (t *Table) parsePartialJSONOptions(c *cursor) bool {
	if c.lengthEncodedInt() == 0 {
		return false
	}
	documents := 0
	for _, column := range t.Columns {
		if column.kind == kindJSON {
			documents++
		}
	}
	c.take((documents + 7) / 8)
	return true
}

// columnValue is the value of a column as it is written, without its length. A NULL is there,
// and nil.
func (i *Image) columnValue(column int) (value []byte, there bool) {
	c, at, before := &cursor{rest: i.raw}, 0, 0
	for n := range i.Table.Columns {
		if bitIsSet(i.columnBitmap, n) {
			before++
		}
	}
	nulls := c.take((before + 7) / 8)
	for n, of := range i.Table.Columns {
		if !bitIsSet(i.columnBitmap, n) {
			if n == column {
				return nil, false
			}
			continue
		}
		null := bitIsSet(nulls, at)
		at++
		value = nil
		if !null {
			value = c.take(of.readValueSize(c))
		}
		if n == column {
			return value, !c.overrun
		}
	}
	return nil, false
}

// Size is about how much of the log a change takes.
func (c Change) Size() (n int) {
	for _, i := range []*Image{c.Before, c.After} {
		if i != nil {
			n += len(i.raw)
		}
	}
	return n
}
