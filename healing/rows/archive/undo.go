package archive

import (
	"context"
	"fmt"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/rowlog"
)

// UndoPlan summarises a flashback of errant transactions. Its size does not depend on the number of rows.
type UndoPlan struct {
	From      rowlog.Position      // the start of the first transaction; only errant ones follow it
	Tables    []mysql.ChangedTable // with their definitions as the binary log has them
	rowCounts map[model.TableName]int
}

// Undo is the input for a flashback of errant transactions.
type Undo struct {
	UndoPlan
	Changes []rowlog.Change // the row changes in their original order
}

// maxUndoBytes limits the row changes of one flashback.
const maxUndoBytes = 256 << 20

// PlanUndo describes the row changes that must be reversed to roll the errant transactions back (flashback). It only
// reads the binary logs, and keeps no rows. The transactions must be the last that this server has executed, and
// consist only of row changes with full row images. Otherwise it returns a *NotArchivableError.
func (e *ErrantTransactions) PlanUndo(ctx context.Context) (UndoPlan, error) {
	return e.readUndo(ctx, func([]rowlog.Change) {})
}

// Undo is like [ErrantTransactions.PlanUndo], but also returns the row changes.
func (e *ErrantTransactions) Undo(ctx context.Context) (Undo, error) {
	var all []rowlog.Change
	plan, err := e.readUndo(ctx, func(changes []rowlog.Change) { all = append(all, changes...) })
	return Undo{UndoPlan: plan, Changes: all}, err
}

// readUndo plans the flashback, and passes its row changes to keep.
func (e *ErrantTransactions) readUndo(ctx context.Context, keep func([]rowlog.Change)) (UndoPlan, error) {
	if len(e.transactions) == 0 {
		return UndoPlan{}, &NotArchivableError{"the errant transactions are not in the logs"}
	}
	if e.inRelayLogs != "" { // a flashback resets the channel before it reads the transactions again
		return UndoPlan{}, &NotArchivableError{"some are only in the relay logs: " + e.inRelayLogs}
	}

	b := undoBuilder{
		UndoPlan:     UndoPlan{rowCounts: map[model.TableName]int{}},
		keep:         keep,
		errantStarts: map[string]rowlog.Position{},
		dataless:     map[string]bool{},
	}
	for _, t := range e.transactions {
		effect, err := e.effectOf(ctx, t)
		if err != nil {
			return UndoPlan{}, err
		}
		b.errantStarts[t.GTID] = rowlog.Position{File: t.Events[0].File, Offset: t.Events[0].Offset}
		b.dataless[t.GTID] = effect.Dataless
	}

	start := b.errantStarts[e.transactions[0].GTID]
	err := rowlog.Stream(ctx, e.finder.runningServer(), start, b.addRows, func(t *rowlog.Transaction) (bool, error) { return true, b.add(t) })
	if err == nil && b.From.File == "" {
		err = &NotArchivableError{"other transactions were committed after the errant ones"}
	}
	return b.UndoPlan, err
}

// Rows describes the changes of each table, as in "3 rows in shop.orders".
func (p *UndoPlan) Rows() (descriptions []string) {
	for _, t := range p.Tables {
		descriptions = append(descriptions, fmt.Sprintf("%s in %s", model.FormatRowCount(p.rowCounts[t.TableName]), t))
	}
	return descriptions
}

// addChange counts one row change.
func (p *UndoPlan) addChange(change rowlog.Change) {
	name := model.TableName{Schema: change.Table().Schema, Table: change.Table().Name}
	i := slices.IndexFunc(p.Tables, func(t mysql.ChangedTable) bool { return t.TableName == name })
	if i < 0 {
		i = len(p.Tables)
		p.Tables = append(p.Tables, mysql.ChangedTable{TableName: name, CascadesLogged: true})
	}
	p.Tables[i].Add(change)
	p.rowCounts[name]++
}

// undoBuilder collects an UndoPlan while the binary log is read.
type undoBuilder struct {
	UndoPlan
	keep         func([]rowlog.Change)
	errantStarts map[string]rowlog.Position // by GTID
	dataless     map[string]bool            // by GTID
	bytes        int
	lastWithData string // the latest errant GTID so far that changes data
}

// addRows processes the changes of one row event of t. It ignores those that need no flashback, and keeps none above
// maxUndoBytes, where add refuses the flashback.
func (b *undoBuilder) addRows(t *rowlog.Transaction, changes []rowlog.Change) {
	if _, errant := b.errantStarts[t.GTID]; !errant || b.dataless[t.GTID] {
		return
	}

	for _, change := range changes {
		b.bytes += change.Size()
		b.addChange(change)
	}
	if b.bytes <= maxUndoBytes {
		b.keep(changes)
	}
}

// add processes the end of the next transaction of the binary log. It returns a *NotArchivableError if the transaction
// makes it impossible to roll the errant ones back. For example, a non-errant transaction must not follow an errant one
// that changes data.
func (b *undoBuilder) add(t *rowlog.Transaction) error {
	start, errant := b.errantStarts[t.GTID]
	if !errant {
		if b.lastWithData != "" {
			return &NotArchivableError{fmt.Sprintf("%s was committed after %s and may depend on it", orUnnamed(t.GTID), b.lastWithData)}
		}
		b.From = rowlog.Position{}
		return nil
	}

	if b.From.File == "" {
		b.From = start
	}
	if b.dataless[t.GTID] {
		return nil
	}

	b.lastWithData = t.GTID
	if t.TruncatedReason != "" {
		return &NotArchivableError{t.GTID + " contains more than plain row changes: " + t.TruncatedReason}
	}
	if t.Prepared {
		return &NotArchivableError{t.GTID + " is part of an XA transaction"}
	}

	if b.bytes > maxUndoBytes {
		return &NotArchivableError{fmt.Sprintf("the errant transactions changed more than %d MB of rows", maxUndoBytes>>20)}
	}
	return nil
}

// orUnnamed returns gtid, or a description if it is empty, as it is for a tagged GTID.
func orUnnamed(gtid string) string {
	if gtid == "" {
		return "a transaction with a tagged GTID"
	}
	return gtid
}
