package undo

import (
	"bytes"
	"slices"
)

// This file turns the DELETE and INSERT of a REPLACE into an UPDATE. The row may have children, which forbid deleting it
// again. A REPLACE deletes up to one row for each unique key, so that many wait in Plan.deleted.

// add takes the next logged change.
func (p *Plan) add(c *change) error {
	if len(p.deleted) > 0 && p.deleted[0].table != c.table {
		if err := p.keepDeleted(0); err != nil {
			return err
		}
	}

	if c.after == nil {
		c.before = c.before.clone()
		p.deleted = append(p.deleted, c)
		return p.keepDeleted(c.table.replacedRows())
	}

	replaced := slices.IndexFunc(p.deleted, func(d *change) bool {
		return c.before == nil && !(&change{before: d.before, after: c.after}).changes(c.table.key)
	})
	if replaced >= 0 {
		c.before = p.deleted[replaced].before
		p.deleted = slices.Delete(p.deleted, replaced, replaced+1)
		if err := p.checkCascades(c, false); err != nil {
			return err
		}
	}
	if err := p.keepDeleted(0); err != nil {
		return err
	}
	return p.store(c)
}

// keepDeleted stores all but the newest n of the waiting deletions.
func (p *Plan) keepDeleted(n int) error {
	for len(p.deleted) > n {
		if err := p.store(p.deleted[0]); err != nil {
			return err
		}
		p.deleted = slices.Delete(p.deleted, 0, 1)
	}
	return nil
}

// replacedRows returns how many deletions may precede an INSERT that is joined with one of them. The order of deletions
// matters in a table that references itself.
func (t *table) replacedRows() int {
	if slices.ContainsFunc(t.parents, func(key foreignKey) bool { return key.Parent == t.TableName }) {
		return 1
	}
	return len(t.UniqueKeys)
}

// clone returns a copy that outlasts the log's event.
func (r row) clone() row {
	cloned := slices.Clone(r)
	for i := range cloned {
		cloned[i].value = bytes.Clone(r[i].value)
	}
	return cloned
}
