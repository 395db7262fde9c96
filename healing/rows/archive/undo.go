package archive

import (
	"context"
	"fmt"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
)

// Undo is what takes transactions back that exist only here.
type Undo struct {
	Changes []rowlog.Change // of rows, as they were made
	From    rowlog.Position // where the first of the transactions begins; behind it are no others
}

// maxUndoBytes is how many bytes of rows are taken back at once.
const maxUndoBytes = 256 << 20

// Undo reads what takes the found transactions back: they must be the last that this server
// has executed, and have changed rows alone, which its logs have in full. An *NotArchivableError
// says why that is not so.
func (f *ErrantTransactions) Undo(ctx context.Context) (Undo, error) {
	r := undoBuilder{errantStarts: map[string]rowlog.Position{}, dataless: map[string]bool{}}
	for _, t := range f.transactions {
		d, err := binlog.Describe(t, f.finder.Self.ServerID)
		if err == nil && d.Dataless && len(d.Emptied) > 0 {
			d.Dataless, err = f.finder.allVolatile(ctx, d.Emptied)
		}
		if err != nil {
			return Undo{}, err
		}
		r.errantStarts[t.GTID], r.dataless[t.GTID] = rowlog.Position{File: t.Events[0].File, Offset: t.Events[0].Offset}, d.Dataless
	}
	if len(f.transactions) == 0 {
		return Undo{}, &NotArchivableError{"the errant transactions are not in the logs"}
	}
	err := rowlog.Read(r.errantStarts[f.transactions[0].GTID], func(t *rowlog.Transaction) (bool, error) { return true, r.add(t) })
	if err == nil && r.From.File == "" {
		err = &NotArchivableError{"other transactions were committed after the errant ones"}
	}
	return r.Undo, err
}

// Tables are those whose rows they have changed, as the logs have these.
func (u *Undo) Tables() (out []mysql.ChangedTable) {
	for _, c := range u.Changes {
		name := model.TableName{Schema: c.Table().Schema, Table: c.Table().Name}
		i := slices.IndexFunc(out, func(t mysql.ChangedTable) bool { return t.TableName == name })
		if i < 0 {
			i, out = len(out), append(out, mysql.ChangedTable{TableName: name, Cascades: true})
		}
		out[i].Add(c)
	}
	return out
}

// Rows says in words how many rows of each table they have changed.
func (u *Undo) Rows() (out []string) {
	count := map[model.TableName]int{}
	for _, c := range u.Changes {
		count[model.TableName{Schema: c.Table().Schema, Table: c.Table().Name}]++
	}
	for _, t := range u.Tables() {
		out = append(out, fmt.Sprintf("%s in %s", model.FormatRowCount(count[t.TableName]), t))
	}
	return out
}

// undoBuilder puts an Undo together.
type undoBuilder struct {
	Undo
	errantStarts map[string]rowlog.Position // of what exists only here
	dataless     map[string]bool            // and what of that is without data
	bytes        int
	lastWithData string // the first with data
}

func (r *undoBuilder) add(t *rowlog.Transaction) error {
	at, own := r.errantStarts[t.GTID]
	switch {
	case !own && r.lastWithData != "":
		return &NotArchivableError{fmt.Sprintf("%s was committed after %s and may depend on it", orUnnamed(t.GTID), r.lastWithData)}
	case !own:
		r.From = rowlog.Position{}
		return nil
	}
	if r.From.File == "" {
		r.From = at
	}
	if r.dataless[t.GTID] {
		return nil
	}
	r.lastWithData = t.GTID
	why := ""
	switch {
	case t.TruncatedReason != "":
		why = "contains more than plain row changes: " + t.TruncatedReason
	case t.Prepared:
		why = "is part of an XA transaction"
	}
	if why != "" {
		return &NotArchivableError{t.GTID + " " + why}
	}
	for _, c := range t.Changes {
		r.bytes += c.Size()
	}
	if r.bytes > maxUndoBytes {
		return &NotArchivableError{fmt.Sprintf("the errant transactions changed more than %d MB of rows", maxUndoBytes>>20)}
	}
	r.Changes = append(r.Changes, t.Changes...)
	return nil
}

func orUnnamed(gtid string) string {
	if gtid == "" {
		return "a transaction with a tagged GTID"
	}
	return gtid
}
