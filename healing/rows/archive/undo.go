package archive

import (
	"context"
	"fmt"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/rowlog"
)

// Undo is the input for a flashback of errant transactions.
type Undo struct {
	Changes []rowlog.Change // the row changes in their original order
	From    rowlog.Position // the start of the first transaction; only errant ones follow it
}

// maxUndoBytes limits the row changes of one flashback.
const maxUndoBytes = 256 << 20

// Undo returns the row changes that must be reversed to roll the errant transactions back (flashback). It only reads
// the binary logs, and changes nothing. The transactions must be the last that this server has executed, and consist
// only of row changes with full row images. Otherwise it returns a *NotArchivableError.
func (e *ErrantTransactions) Undo(ctx context.Context) (Undo, error) {
	if len(e.transactions) == 0 {
		return Undo{}, &NotArchivableError{"the errant transactions are not in the logs"}
	}

	b := undoBuilder{errantStarts: map[string]rowlog.Position{}, dataless: map[string]bool{}}
	for _, t := range e.transactions {
		effect, err := e.effectOf(ctx, t)
		if err != nil {
			return Undo{}, err
		}
		b.errantStarts[t.GTID] = rowlog.Position{File: t.Events[0].File, Offset: t.Events[0].Offset}
		b.dataless[t.GTID] = effect.Dataless
	}

	start := b.errantStarts[e.transactions[0].GTID]
	err := rowlog.Read(ctx, e.finder.runningServer(), start, func(t *rowlog.Transaction) (bool, error) { return true, b.add(t) })
	if err == nil && b.From.File == "" {
		err = &NotArchivableError{"other transactions were committed after the errant ones"}
	}
	return b.Undo, err
}

// Tables returns the changed tables, with their definitions as the binary log has them.
func (u *Undo) Tables() (tables []mysql.ChangedTable) {
	for _, change := range u.Changes {
		name := model.TableName{Schema: change.Table().Schema, Table: change.Table().Name}
		i := slices.IndexFunc(tables, func(t mysql.ChangedTable) bool { return t.TableName == name })
		if i < 0 {
			i = len(tables)
			tables = append(tables, mysql.ChangedTable{TableName: name, CascadesLogged: true})
		}
		tables[i].Add(change)
	}
	return tables
}

// Rows describes the changes of each table, as in "3 rows in shop.orders".
func (u *Undo) Rows() (descriptions []string) {
	count := map[model.TableName]int{}
	for _, change := range u.Changes {
		count[model.TableName{Schema: change.Table().Schema, Table: change.Table().Name}]++
	}

	for _, t := range u.Tables() {
		descriptions = append(descriptions, fmt.Sprintf("%s in %s", model.FormatRowCount(count[t.TableName]), t))
	}
	return descriptions
}

// undoBuilder collects an Undo while the binary log is read.
type undoBuilder struct {
	Undo
	errantStarts map[string]rowlog.Position // by GTID
	dataless     map[string]bool            // by GTID
	bytes        int
	lastWithData string // the latest errant GTID so far that changes data
}

// add processes the next transaction of the binary log, and collects its row changes if it is errant. It returns a
// *NotArchivableError if the transaction makes it impossible to roll the errant ones back. For example, a non-errant
// transaction must not follow an errant one that changes data.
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

	for _, change := range t.Changes {
		b.bytes += change.Size()
	}
	if b.bytes > maxUndoBytes {
		return &NotArchivableError{fmt.Sprintf("the errant transactions changed more than %d MB of rows", maxUndoBytes>>20)}
	}
	b.Changes = append(b.Changes, t.Changes...)
	return nil
}

// orUnnamed returns gtid, or a description if it is empty, as it is for a tagged GTID.
func orUnnamed(gtid string) string {
	if gtid == "" {
		return "a transaction with a tagged GTID"
	}
	return gtid
}
