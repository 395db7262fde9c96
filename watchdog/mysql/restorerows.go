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
		r := restoreTx{ss: ss, record: record, searchHashedKeys: all}
		if err = r.readExpectations(ctx, ahead); err == nil {
			err = r.write(ctx)
		}
		if all || errno(err) != errnoDuplicateKey {
			return r.RestoredRows, wrapError("restore rows", err)
		}
	}
}

// restoreTx is one transaction of RestoreRows.
type restoreTx struct {
	RestoredRows
	ss               *session
	record           func(RestoredRows, string) error
	failure          applierFailure
	tables           []*tableExpectations // of the tables, in the order of their names
	skipReasons      []string             // why rows of others are left alone
	searchHashedKeys bool                 // rows in the way are looked for by all keys; see inTheWay
}

// readExpectations finds out what rows the transactions expect.
func (r *restoreTx) readExpectations(ctx context.Context, ahead int) (err error) {
	if r.failure, err = r.ss.readApplierFailure(ctx); err != nil {
		return err
	}
	r.searchHashedKeys = r.searchHashedKeys || r.failure.errno == errnoDuplicateKey
	changes, err := r.failure.readChanges(ahead)
	if err != nil {
		return err
	}
	r.GTID = r.failure.gtid
	known := map[model.TableName]*tableExpectations{}
	for _, c := range changes {
		name := tableOf(c)
		st, seen := known[name]
		if !seen {
			if st, err = r.ss.newTableExpectations(ctx, name); err != nil {
				r.skipReasons = append(r.skipReasons, err.Error())
			} else {
				r.tables = append(r.tables, st)
				r.Tables = append(r.Tables, name)
			}
			known[name] = st
		}
		if st == nil {
			continue
		}
		if err := st.addChange(c); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	slow := func(k uniqueKey) bool { return k.hashed && r.searchHashedKeys }
	if ahead > 0 && slices.ContainsFunc(r.tables, func(st *tableExpectations) bool { // what is expected later is not known, or takes long to look for
		return st.hasUnloggedCascades || slices.ContainsFunc(st.uniqueKeys, slow)
	}) {
		r.tables, r.Tables, r.skipReasons = nil, nil, nil
		return r.readExpectations(ctx, 0)
	}
	if len(r.tables) == 0 && len(r.skipReasons) > 0 {
		return errors.New(model.AbbreviateList(r.skipReasons))
	}
	if len(r.tables) == 0 {
		return fmt.Errorf("%w: the relay log has no row events for the transaction", ErrNotRowError)
	}
	return nil
}

func tableOf(c rowlog.Change) model.TableName {
	return model.TableName{Schema: c.Table().Schema, Table: c.Table().Name}
}

// write locks the rows, and changes them where the applier still stands there.
func (r *restoreTx) write(ctx context.Context) error {
	format, err := rowlog.FormatDescription(r.failure.from.File)
	if err != nil {
		return err
	}
	return r.ss.inUnloggedTransaction(ctx, r.ss.rowEventSettings(format), func(ctx context.Context) error {
		if err := r.restore(ctx); err != nil {
			return err
		}
		return r.failure.checkStillStopped(ctx, r.ss)
	})
}

// rowEventSettings are the settings of a session that writes rows of a log of that format.
func (ss *session) rowEventSettings(format string) []statement {
	settings := []statement{
		{what: "set the isolation level", text: "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"},
		{what: "send the binary log format description", text: "BINLOG '" + format + "'"},
	}
	if ss.version.flavor == flavorMySQL { // which takes a log's word for what comes next
		settings = append(settings, statement{what: "reset gtid_next", text: "SET SESSION gtid_next = 'AUTOMATIC'"})
	}
	return settings
}

// restore has every table's rows as they are expected.
func (r *restoreTx) restore(ctx context.Context) error {
	m, others := repairTx{ss: r.ss}, [][]model.Key(nil)
	for _, st := range r.tables {
		gone, doubtful, err := st.findConflictingRows(ctx, r.ss, r.searchHashedKeys)
		if err != nil {
			return err
		}
		others = append(others, doubtful)
		if len(gone) > 0 {
			if err := r.ss.checkWritableBySQL(ctx, st.tableLayout); err != nil {
				return err
			}
			m.diffs, m.Removed = append(m.diffs, rangeDiff{tableLayout: st.tableLayout, toRemove: gone}), m.Removed+len(gone)
		}
	}
	if m.Removed > 0 {
		r.Removed = m.Removed
		if err := m.recordChanges(func(_ RepairCounts, text string) error { return r.record(r.RestoredRows, text) }); err != nil {
			return err
		}
		if err := m.forEachRange(ctx, m.deleteRows); err != nil {
			return err
		}
	}
	for i, keys := range others {
		for _, key := range keys {
			walk, err := r.tables[i].singleRowRange(ctx, r.ss, key)
			if err != nil {
				return err
			}
			r.Displaced = append(r.Displaced, walk)
		}
	}
	return r.insertMissingRows(ctx)
}

// insertMissingRows writes the rows that are missing, as the applier would.
func (r *restoreTx) insertMissingRows(ctx context.Context) error {
	var whole []rowlog.Change
	for _, st := range r.tables {
		missing, err := st.findMissingRows(ctx, r.ss)
		if err != nil {
			return err
		}
		for _, e := range missing {
			if st.isFullImage(e.image) {
				whole = append(whole, rowlog.Change{After: e.image})
				continue
			}
			key, err := st.keyOfImage(ctx, r.ss, e.image)
			if err != nil {
				return err
			}
			walk, err := st.singleRowRange(ctx, r.ss, key)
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
	return r.ss.applyRowEvents(ctx, whole)
}
