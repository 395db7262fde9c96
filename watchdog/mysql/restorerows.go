package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
)

// RestoredRows is what was done so that an applier can go on by itself.
type RestoredRows struct {
	GTID   string            `json:"gtid"`   // of the transaction at which it had stopped
	Tables []model.TableName `json:"tables"` // whose rows that one, and those looked into with it, change
	RepairCounts
	// Displaced are ranges that end with a row which was removed for what is unique in another,
	// and which the primary may have with another value.
	Displaced []model.TableRange `json:"doubtful"`
	// Missing are ranges of one row each that is missing, and that the log does not have in
	// full: Fill takes them as the primary has them.
	Missing []model.TableRange `json:"wanted"`
}

// RestoreRows brings the rows of a live replica into the state that the transaction expects at
// which its applier has stopped, for a row that is missing or there already: what was there
// at the primary right before is there afterwards, as the log has it, and what was not is
// removed, once record has it. So it does for the transactions behind it that change the
// same tables, as far as so many bytes of rows reach. All of it is one transaction in no
// binary log, and read_only stays on. The applier is not started.
func (s *Server) RestoreRows(ctx context.Context, ahead int, record func(done RestoredRows, text string) error) (RestoredRows, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return RestoredRows{}, err
	}
	defer ss.disconnect()            // with its settings, and what it has not committed
	for all := false; ; all = true { // keys that take long to look through are left out at first
		r := restoreTx{ss: ss, record: record, all: all}
		if err = r.read(ctx, ahead); err == nil {
			err = r.write(ctx)
		}
		if all || errno(err) != duplicate {
			return r.RestoredRows, wrapError("restore rows", err)
		}
	}
}

// restoreTx is one transaction of RestoreRows.
type restoreTx struct {
	RestoredRows
	ss      *session
	record  func(RestoredRows, string) error
	stopped applierFailure
	states  []*rowState // of the tables, in the order of their names
	foreign []string    // why rows of others are left alone
	all     bool        // rows in the way are looked for by all keys; see inTheWay
}

// read finds out what rows the transactions expect.
func (r *restoreTx) read(ctx context.Context, ahead int) (err error) {
	if r.stopped, err = r.ss.failure(ctx); err != nil {
		return err
	}
	r.all = r.all || r.stopped.errno == duplicate
	changes, err := r.stopped.changes(ahead)
	if err != nil {
		return err
	}
	r.GTID = r.stopped.gtid
	known := map[model.TableName]*rowState{}
	for _, c := range changes {
		name := tableOf(c)
		st, seen := known[name]
		if !seen {
			if st, err = r.ss.stateOf(ctx, name); err != nil {
				r.foreign = append(r.foreign, err.Error())
			} else {
				r.states = append(r.states, st)
				r.Tables = append(r.Tables, name)
			}
			known[name] = st
		}
		if st == nil {
			continue
		}
		if err := st.take(c); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	slow := func(k uniqueKey) bool { return k.hashed && r.all }
	if ahead > 0 && slices.ContainsFunc(r.states, func(st *rowState) bool { // what is expected later is not known, or takes long to look for
		return st.silent || slices.ContainsFunc(st.unique, slow)
	}) {
		r.states, r.Tables, r.foreign = nil, nil, nil
		return r.read(ctx, 0)
	}
	if len(r.states) == 0 && len(r.foreign) > 0 {
		return errors.New(model.AbbreviateList(r.foreign))
	}
	if len(r.states) == 0 {
		return fmt.Errorf("%w: the relay log has no row events for the transaction", ErrNotRowError)
	}
	return nil
}

func tableOf(c rowlog.Change) model.TableName {
	return model.TableName{Schema: c.Table().Schema, Table: c.Table().Name}
}

// write locks the rows, and changes them where the applier still stands there.
func (r *restoreTx) write(ctx context.Context) error {
	format, err := rowlog.FormatDescription(r.stopped.from.File)
	if err != nil {
		return err
	}
	return r.ss.unlogged(ctx, r.ss.writingRows(format), func(ctx context.Context) error {
		if err := r.change(ctx); err != nil {
			return err
		}
		return r.stopped.still(ctx, r.ss)
	})
}

// writingRows are the settings of a session that writes rows of a log of that format.
func (ss *session) writingRows(format string) []statement {
	settings := []statement{
		{what: "set the isolation level", text: "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"},
		{what: "send the binary log format description", text: "BINLOG '" + format + "'"},
	}
	if ss.version.flavor == flavorMySQL { // which takes a log's word for what comes next
		settings = append(settings, statement{what: "reset gtid_next", text: "SET SESSION gtid_next = 'AUTOMATIC'"})
	}
	return settings
}

// change has every table's rows as they are expected.
func (r *restoreTx) change(ctx context.Context) error {
	m, others := repairTx{ss: r.ss}, [][]model.Key(nil)
	for _, st := range r.states {
		gone, doubtful, err := st.inTheWay(ctx, r.ss, r.all)
		if err != nil {
			return err
		}
		others = append(others, doubtful)
		if len(gone) > 0 {
			if err := r.ss.mustTakeSQL(ctx, st.tableLayout); err != nil {
				return err
			}
			m.changes, m.Removed = append(m.changes, rangeDiff{tableLayout: st.tableLayout, gone: gone}), m.Removed+len(gone)
		}
	}
	if m.Removed > 0 {
		r.Removed = m.Removed
		if err := m.keep(func(_ RepairCounts, text string) error { return r.record(r.RestoredRows, text) }); err != nil {
			return err
		}
		if err := m.all(ctx, m.remove); err != nil {
			return err
		}
	}
	for i, keys := range others {
		for _, key := range keys {
			walk, err := r.states[i].alone(ctx, r.ss, key)
			if err != nil {
				return err
			}
			r.Displaced = append(r.Displaced, walk)
		}
	}
	return r.insert(ctx)
}

// insert writes the rows that are missing, as the applier would.
func (r *restoreTx) insert(ctx context.Context) error {
	var whole []rowlog.Change
	for _, st := range r.states {
		missing, err := st.missing(ctx, r.ss)
		if err != nil {
			return err
		}
		for _, e := range missing {
			if st.full(e.image) {
				whole = append(whole, rowlog.Change{After: e.image})
				continue
			}
			key, err := st.keyIn(ctx, r.ss, e.image)
			if err != nil {
				return err
			}
			walk, err := st.alone(ctx, r.ss, key)
			if err != nil {
				return err
			}
			r.Missing = append(r.Missing, walk)
		}
	}
	r.Added = len(whole)
	if err := r.record(r.RestoredRows, ""); err != nil || len(whole) == 0 {
		return err
	}
	if err := r.ss.exec(ctx, changeTimeout, "use the SQL thread's time zone", "SET SESSION time_zone = @@GLOBAL.time_zone"); err != nil {
		return err
	}
	return r.ss.writeLogged(ctx, whole)
}
