package undo

import (
	"bytes"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/rowlog"
)

// table is a table that the transactions have changed. Its keys are lists of indexes into Columns.
type table struct {
	*mysql.TableDescription
	summary *TableSummary
	number  int // in Plan.tables

	key        []int   // identifies a row
	uniqueKeys [][]int // those that a query can search, including key
	parents    []foreignKey
	children   []foreignKey
}

// foreignKey is a constraint between a table's own columns and another table.
type foreignKey struct {
	mysql.ForeignKey
	own []int
	// isUndone means that the undo also changes the other table.
	isUndone bool
}

// cell is a column's value: see [rowlog.Column.Decode].
type cell struct {
	state cellState
	value []byte
}

type cellState byte

const (
	unknown cellState = iota // only in a generated column
	null
	known
)

// row has a cell for each column.
type row []cell

// change is one logged change of a row. before is nil for an INSERT, and after for a DELETE.
type change struct {
	table         *table
	before, after row
	links
}

// newTable returns a refusal unless the table has a key.
func newTable(d *mysql.TableDescription) (*table, error) {
	t := &table{TableDescription: d, summary: &TableSummary{Table: d.TableName, Transactional: d.Engine == "InnoDB"}}
	for _, key := range d.UniqueKeys {
		columns := t.indexesOf(key.Columns)
		if key.Hashed || slices.Contains(columns, -1) {
			continue
		}
		t.uniqueKeys = append(t.uniqueKeys, columns)

		identifies := !slices.ContainsFunc(columns, func(i int) bool { return d.Columns[i].Nullable || d.Columns[i].Virtual })
		if t.key == nil && identifies {
			t.key = columns
		}
	}
	if t.key == nil {
		return nil, refuse(NoKey, "%s has no primary key, so equal rows cannot be told apart", t)
	}

	for _, key := range d.Parents {
		t.parents = append(t.parents, foreignKey{ForeignKey: key, own: t.indexesOf(key.ChildColumns)})
	}
	for _, key := range d.Children {
		if own := t.indexesOf(key.ParentColumns); !slices.Contains(own, -1) { // the child may be older than this table
			t.children = append(t.children, foreignKey{ForeignKey: key, own: own})
		}
	}
	return t, nil
}

// keyColumns returns the lists of columns that are in a unique key or a foreign key.
func (t *table) keyColumns() [][]int {
	lists := slices.Clone(t.uniqueKeys)
	for _, key := range slices.Concat(t.parents, t.children) {
		if !slices.ContainsFunc(lists, func(list []int) bool { return slices.Equal(list, key.own) }) {
			lists = append(lists, key.own)
		}
	}
	return lists
}

func (t *table) hasVirtualKey() bool {
	return slices.ContainsFunc(slices.Concat(t.uniqueKeys...), func(i int) bool { return t.Columns[i].Virtual })
}

// indexesOf returns the indexes of the named columns, with -1 for one that does not exist.
func (t *table) indexesOf(names []string) (indexes []int) {
	for _, name := range names {
		indexes = append(indexes, slices.IndexFunc(t.Columns, func(c mysql.ColumnDescription) bool { return strings.EqualFold(c.Name, name) }))
	}
	return indexes
}

func (t *table) namesOf(columns []int) (names []string) {
	for _, i := range columns {
		names = append(names, t.Columns[i].Name)
	}
	return names
}

func quoteTable(name model.TableName) string {
	return quote.Identifier(name.Schema) + "." + quote.Identifier(name.Table)
}

// checkLogged returns a refusal unless the table had its present columns when it was logged. Hidden columns, which serve
// indexes, follow all others in the log.
func (t *table) checkLogged(logged *rowlog.Table) error {
	if len(logged.Columns) < len(t.Columns) {
		return refuse(Altered, "%s has been altered since: it has more columns now", t)
	}
	for i, c := range t.Columns {
		if !c.Virtual && !logged.Columns[i].Decodes(c.DataType, c.FractionDigits) {
			return refuse(Altered, "column %s of %s has been altered since, or its values are stored in a format that resilver cannot read", c.Name, t)
		}
	}
	return nil
}

// decodeChange returns a logged change, or a refusal if the log lacks some of its values.
func (t *table) decodeChange(logged rowlog.Change) (c *change, err error) {
	c = &change{table: t}
	if logged.Before != nil {
		if c.before, err = t.decodeRow(logged.Before, nil); err != nil {
			return nil, err
		}
	}
	if logged.After == nil {
		return c, nil
	}
	if logged.After.HasPartialJSON() {
		return nil, refuse(PartialImage, "the binary log has only parts of the JSON values of %s (binlog_row_value_options)", t)
	}
	c.after, err = t.decodeRow(logged.After, c.before)
	return c, err
}

// decodeRow returns the row in an image. The image after an UPDATE may lack the columns that are as in before.
func (t *table) decodeRow(image *rowlog.Image, before row) (r row, err error) {
	r = make(row, len(t.Columns))
	for i, logged := range image.Cells()[:len(r)] {
		column := t.Columns[i]
		switch {
		case column.Virtual, !logged.Logged && column.Generated && !slices.Contains(t.key, i):
		case !logged.Logged && before != nil:
			r[i] = before[i]
		case !logged.Logged:
			return nil, refuse(PartialImage, "the binary log lacks column %s of %s (binlog_row_image)", column.Name, t)
		case logged.Raw == nil:
			r[i].state = null
		default:
			value, err := image.Table.Columns[i].Decode(logged.Raw, column.Unsigned)
			if err != nil {
				return nil, refuse(Unsupported, "a value of column %s of %s cannot be read: %v", column.Name, t, err)
			}
			if padding := column.FixedBytes - len(value); padding > 0 {
				value = slices.Concat(value, make([]byte, padding))
			}
			r[i] = cell{known, value}
		}
	}
	return r, nil
}

// inverse returns the kind of statement that reverses the change.
func (c *change) inverse() string {
	switch {
	case c.before == nil:
		return "DELETE"
	case c.after == nil:
		return "INSERT"
	}
	return "UPDATE"
}

// changes reports whether one of the columns differs before and after. That is so for all columns of a row that is
// inserted or deleted.
func (c *change) changes(columns []int) bool {
	return c.before == nil || c.after == nil || slices.ContainsFunc(columns, c.changesColumn)
}

func (c *change) changesColumn(i int) bool {
	return c.before[i].state != c.after[i].state || !bytes.Equal(c.before[i].value, c.after[i].value)
}

// isEmpty reports whether the change is an UPDATE that has set no column to another value.
func (c *change) isEmpty() bool {
	for i, column := range c.table.Columns {
		if !column.Generated && c.changes([]int{i}) {
			return false
		}
	}
	return true
}

// restoredReferences returns the values by which the undo's other steps may reference the row that it puts back.
func (c *change) restoredReferences() (values []digest) {
	for _, key := range c.table.children {
		if key.isUndone && c.changes(key.own) && c.before.has(key.own) {
			values = append(values, valuesIn(key.Parent, key.ParentColumns, c.before.pick(key.own)))
		}
	}
	return values
}

// parentReferences returns the values of that kind by which the undo makes the row reference others. If such a parent
// cannot be put back, the row that has its key now is a stranger.
func (c *change) parentReferences() (values []digest) {
	for _, key := range c.table.parents {
		if key.isUndone && c.changes(key.own) && c.before.has(key.own) {
			values = append(values, valuesIn(key.Parent, key.ParentColumns, c.before.pick(key.own)))
		}
	}
	return values
}

// has reports whether the row exists, and has a value other than NULL in each of the columns.
func (r row) has(columns []int) bool {
	return r != nil && !slices.ContainsFunc(columns, func(i int) bool { return r[i].state != known })
}

// pick returns the cells of some columns.
func (r row) pick(columns []int) (picked row) {
	for _, i := range columns {
		picked = append(picked, r[i])
	}
	return picked
}
