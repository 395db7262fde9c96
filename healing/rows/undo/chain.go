package undo

import (
	"context"
	"errors"
	"slices"
)

// This file turns the logged changes into the steps of the undo. The changes of one row form a chain, which becomes a single
// step, so that a conflict leaves the whole row alone. The keys allow that unless the chain changes their columns more than
// once, as to swap two unique values. Every change then is a step, and one conflict rolls all of them back.

// links place a change in its chain. Its offsets are those of records in the spool.
type links struct {
	isLinked bool  // the chain has other changes
	first    int64 // the chain's first change, which alone has the other fields

	last int64
	// anchor is the change that the chain's step replaces: one that concerns a key, if there is any.
	anchor     int64
	keyChanges byte // how many do, counted up to 2
	// overwritten means that another transaction has changed the row after the chain, and before the next one.
	overwritten bool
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

// link finds the chains, and decides whether the undo is all or nothing.
func (p *Plan) link(ctx context.Context) (err error) {
	keys, err := newDiskMap(p.opts.TempDir, 2*p.spool.count)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, keys.close()) }()

	hasChains := false
	progress := p.progress("Ordering the changes")
	err = p.spool.forward(p.tables, func(c *change, offset int64) error {
		progress()
		earlier, found, reusesKey := follow(keys, c, offset)
		p.summary.AllOrNothing = p.summary.AllOrNothing || reusesKey
		if !found {
			return ctx.Err()
		}
		hasChains = true
		return errors.Join(p.extendChain(earlier, c, offset), ctx.Err())
	})
	if err != nil || !hasChains {
		return err
	}

	return p.spool.forward(p.tables, func(c *change, offset int64) error {
		if !c.isLinked || c.first != offset || c.keyChanges < 2 {
			return ctx.Err()
		}
		net, err := p.netChange(c)
		if err == nil && (net.before != nil || net.after != nil) && net.concernsKeys() {
			p.summary.AllOrNothing = true
		}
		return err
	})
}

// follow records a change in keys, and returns the offset of the previous change of its row, if there is one. An INSERT
// follows the DELETE of its key. reusesKey says that the row takes a key that another row has had in any other way. A
// second run of the SQL could then take the one row for the other.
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

// extendChain adds the change c to the chain that ends at the offset earlier, if it begins with the row that this has left.
func (p *Plan) extendChain(earlier int64, c *change, offset int64) error {
	previous, err := p.spool.at(p.tables, earlier)
	if err != nil {
		return err
	}
	head, first := previous, earlier
	if previous.isLinked {
		first = previous.first
		if head, err = p.spool.at(p.tables, first); err != nil {
			return err
		}
	}

	chain := head.links
	if c.before != nil && !(&change{table: c.table, before: previous.after, after: c.before}).isEmpty() {
		chain.overwritten = true
		return p.spool.setLinks(first, chain)
	}

	if !chain.isLinked {
		chain = links{isLinked: true, first: first, anchor: first}
		if head.concernsKeys() {
			chain.keyChanges = 1
		}
	}
	chain.last = offset
	if c.concernsKeys() {
		chain.anchor, chain.keyChanges = offset, min(2, chain.keyChanges+1)
	}
	return errors.Join(p.spool.setLinks(first, chain), p.spool.setLinks(offset, links{isLinked: true, first: first}))
}

// concernsKeys reports whether a unique key or a foreign key could forbid the change, or allow another because of it. A
// unique key that cannot be searched may depend on any column.
func (c *change) concernsKeys() bool {
	return len(c.table.uniqueKeys) < len(c.table.UniqueKeys) || c.table.hasVirtualKey() || slices.ContainsFunc(c.table.keyColumns(), c.changes)
}

// netChange returns the change from the start of a chain to its end. Both rows are nil if it inserts a row and deletes it.
func (p *Plan) netChange(head *change) (*change, error) {
	last, err := p.spool.at(p.tables, head.last)
	if err != nil {
		return nil, err
	}
	return &change{table: head.table, before: head.before, after: last.after, links: head.links}, nil
}

// steps calls visit with each change that the SQL reverses, in the order in which it does.
func (p *Plan) steps(stage string, visit func(*change) error) error {
	progress := p.progress(stage)
	return p.spool.backward(p.tables, func(c *change, offset int64) error {
		progress()
		if !c.isLinked || p.summary.AllOrNothing {
			return visit(c)
		}

		head, err := p.spool.at(p.tables, c.first)
		if err != nil || head.anchor != offset {
			return err
		}
		net, err := p.netChange(head)
		if err != nil || net.before == nil && net.after == nil || net.isEmpty() {
			return err
		}
		return visit(net)
	})
}
