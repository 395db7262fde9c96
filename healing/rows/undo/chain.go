package undo

import (
	"context"
	"errors"
)

// links place a change in the chain of all changes of its row. An INSERT continues the chain of a row that was deleted
// with the same key.
type links struct {
	hasEarlier, hasLater bool
	chain                uint64 // counts from 1; 0 if the row has only this change
}

// keyState is what the last change so far has done to a value of a table's key. It is stored beside that change's offset.
type keyState int64

const (
	untouched keyState = iota
	occupied
	deleted
	movedAway // an UPDATE has given its row another key

	keyStateBits = 2
)

// link finds the chains, and whether rows have taken over each other's keys.
func (p *Plan) link(ctx context.Context) (err error) {
	keys, err := newDiskMap(p.opts.TempDir, 2*p.spool.count)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, keys.close()) }()

	var chains uint64
	progress := p.progress("Ordering the changes")
	return p.spool.forward(p.tables, func(c *change, offset int64) error {
		progress()
		earlier, found, reusesKey := follow(keys, c, offset)
		p.summary.AllOrNothing = p.summary.AllOrNothing || reusesKey
		if !found {
			return ctx.Err()
		}

		l, err := p.spool.linksAt(earlier)
		if l.chain == 0 {
			chains++
			l.chain = chains
		}
		l.hasLater = true
		return errors.Join(err, p.spool.setLinks(earlier, l), p.spool.setLinks(offset, links{hasEarlier: true, chain: l.chain}), ctx.Err())
	})
}

// follow records a change in keys, and returns the offset of the previous change of its row, if there is one. reusesKey
// says that the row takes a key that another row has had, other than by DELETE and INSERT. A second run of the SQL could
// then take the one row for the other.
func follow(keys *diskMap, c *change, offset int64) (earlier int64, found, reusesKey bool) {
	mark := func(r row, next keyState) (int64, keyState) {
		old := keys.swap(digestOf(quoteTable(c.table.TableName), r.pick(c.table.key)), offset<<keyStateBits|int64(next))
		return old >> keyStateBits, keyState(old & (1<<keyStateBits - 1))
	}

	switch {
	case c.before == nil:
		earlier, state := mark(c.after, occupied)
		return earlier, state == deleted, state == movedAway
	case c.after == nil:
		earlier, state := mark(c.before, deleted)
		return earlier, state == occupied, false
	case !c.changes(c.table.key):
		earlier, state := mark(c.before, occupied)
		return earlier, state == occupied, false
	}

	earlier, state := mark(c.before, movedAway)
	_, target := mark(c.after, occupied)
	return earlier, state == occupied, target != untouched
}
