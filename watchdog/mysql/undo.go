package mysql

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
)

// ChangedTable is a table whose rows were changed, and what a log has of that.
type ChangedTable struct {
	model.TableName
	MissingColumns []int // columns that some of the rows there do not have
	Cascades       bool  // what foreign keys have changed with them is there, too
}

// Add takes one of the changes in.
func (t *ChangedTable) Add(c rowlog.Change) {
	t.Cascades = t.Cascades && c.Table().Cascades
	for _, i := range []*rowlog.Image{c.Before, c.After} {
		if i == nil {
			continue
		}
		for _, n := range i.MissingColumns() {
			if !slices.Contains(t.MissingColumns, n) {
				t.MissingColumns = append(t.MissingColumns, n)
			}
		}
	}
}

// UndoBlocker says in words why changes of these tables' rows cannot be taken back by what a log
// has of them; empty: they can. Foreign keys may have changed rows of schemas that
// binlog_ignore_db, or binlog_do_db, keeps out of it.
func (s *Server) UndoBlocker(ctx context.Context, tables []ChangedTable) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) {
		if len(tables) == 0 {
			return "", nil
		}
		if why, err := ss.whyCannotWriteRows(ctx); why != "" || err != nil {
			return why, err
		}
		if ss.version.flavor == flavorMariaDB { // also of one phase, and in the log, where it has died right behind them
			rows, err := ss.query(ctx, "list prepared transactions", "XA RECOVER")
			if err != nil || len(rows) > 0 {
				return "prepared transactions hold row locks: XA RECOVER lists them", err
			}
		}
		for _, t := range tables {
			n, err := ss.queryScalar(ctx, "read the engine of a table", `SELECT COUNT(*) AS answer FROM information_schema.TABLES
				WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND TABLE_TYPE = 'BASE TABLE' AND ENGINE = 'InnoDB'`, t.Schema, t.Table)
			if err != nil || n == "0" {
				return t.String() + " is not an InnoDB table", err
			}
			if cascades, err := ss.hasUnloggedCascades(ctx, t); cascades || err != nil {
				return "a foreign key cascades changes from " + t.String() + " to other rows, which the binary log may not record", err
			}
			if lacks, err := ss.logLacksColumns(ctx, t); lacks || err != nil {
				return "the binary log lacks full row images for " + t.String() + " (binlog_row_image)", err
			}
			if why, err := ss.rowEventSideEffects(ctx, t.TableName); why != "" || err != nil {
				return why, err
			}
		}
		return "", nil
	})
}

// hasUnloggedCascades reports whether a foreign key passes changes of t on to rows that the binary log may not have.
func (ss *session) hasUnloggedCascades(ctx context.Context, t ChangedTable) (bool, error) {
	const what = "read the foreign keys that reference a table"
	if ss.version.flavor != flavorMariaDB {
		n, err := ss.queryScalar(ctx, what, `SELECT COUNT(*) AS answer FROM information_schema.REFERENTIAL_CONSTRAINTS
			WHERE UNIQUE_CONSTRAINT_SCHEMA = ? AND REFERENCED_TABLE_NAME = ?
			AND (DELETE_RULE NOT IN ('RESTRICT', 'NO ACTION') OR UPDATE_RULE NOT IN ('RESTRICT', 'NO ACTION'))
			AND NOT (? AND CONSTRAINT_SCHEMA = UNIQUE_CONSTRAINT_SCHEMA)`, t.Schema, t.Table, t.Cascades)
		return n != "0", err
	}

	// MariaDB would open every table to answer from REFERENTIAL_CONSTRAINTS. The low four bits of TYPE are CASCADE
	// and SET NULL, on delete and on update. A table with a similar name can match, which only refuses too much.
	found, name := false, encodeTableName(t.TableName)
	const query = `SELECT REF_NAME AS parent, BINARY SUBSTRING_INDEX(REF_NAME, '/', 1) = SUBSTRING_INDEX(FOR_NAME, '/', 1) AS same_schema
		FROM information_schema.INNODB_SYS_FOREIGN WHERE TYPE & 15`
	err := ss.queryEach(ctx, slowTimeout, what, query, func(r *row) {
		logged := t.Cascades && r.yes("same_schema")
		found = found || !logged && strings.EqualFold(innodbName(r.text("parent")), name)
	})
	return err != nil || found, err
}

// logLacksColumns says that a log does not have a column that is not made from others. MariaDB leaves those
// out, and hidden ones, which come last.
func (ss *session) logLacksColumns(ctx context.Context, t ChangedTable) (bool, error) {
	if len(t.MissingColumns) == 0 {
		return false, nil
	}
	if err := ss.showGeneratedKeys(ctx, model.HashCRC); err != nil {
		return false, err
	}
	rows, err := ss.query(ctx, "list generated columns", `SELECT COALESCE(GENERATION_EXPRESSION, '') <> '' AS made FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION`, t.Schema, t.Table)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(t.MissingColumns, func(n int) bool { return n < len(rows) && !rows[n].yes("made") }), rows.err()
}

// errDryRun ends a transaction that is not to last.
var errDryRun = errors.New("dry run")

// ErrUndoStateUnknown means that it cannot be told whether changes were taken back already.
var ErrUndoStateUnknown = errors.New("cannot tell whether the changes were already rolled back")

// Undo takes changes back that this server has made, the last first, in one transaction that
// is in no binary log; log is one of its files. The server is closed, and has executed just
// that. again says that this may have been done before: then nothing changes any more.
func (s *Server) Undo(ctx context.Context, log, executed string, changes []rowlog.Change, again bool) error {
	if len(changes) == 0 {
		return nil
	}
	if again {
		if err := s.requirePrimaryKeys(ctx, changes); err != nil {
			return err
		}
	}
	format, err := rowlog.FormatDescription(log)
	if err != nil {
		return err
	}
	err = s.applyChanges(ctx, format, executed, rowlog.Inverse(changes), nil)
	if !slices.Contains(rowErrnos, int(errno(err))) {
		return wrapError("roll back changes", err)
	}
	// A row is not as the last change has left it: where all of them can be made anew, they
	// are taken back already.
	anew := s.applyChanges(ctx, format, executed, changes, errDryRun)
	if errors.Is(anew, errDryRun) {
		return nil
	}
	return fmt.Errorf("roll back changes: %w", errors.Join(err, anew))
}

// requirePrimaryKeys refuses rows of a table that has no primary key: taken back twice, others of the
// same values would change.
func (s *Server) requirePrimaryKeys(ctx context.Context, changes []rowlog.Change) error {
	seen := map[model.TableName]bool{}
	return s.withSession(ctx, func(ss *session) error {
		for _, c := range changes {
			t := tableOf(c)
			if seen[t] {
				continue
			}
			seen[t] = true
			n, err := ss.queryScalar(ctx, "read the primary key of a table", `SELECT COUNT(*) AS answer FROM information_schema.STATISTICS
				WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND INDEX_NAME = 'PRIMARY'`, t.Schema, t.Table)
			if err == nil && n == "0" {
				err = fmt.Errorf("%w: %s has no primary key", ErrUndoStateUnknown, t)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// applyChanges writes changes as a log has them. An end that is an error rolls them back.
func (s *Server) applyChanges(ctx context.Context, format, executed string, changes []rowlog.Change, end error) error {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.disconnect() // with its settings, and what it has not committed
	return ss.inUnloggedTransaction(ctx, ss.rowEventSettings(format), func(ctx context.Context) error {
		if err := ss.applyRowEvents(ctx, changes); err != nil {
			return err
		}
		if err := ss.requireDetachedAt(ctx, executed); err != nil {
			return err
		}
		return end
	})
}

// requireDetachedAt refuses a server that was opened, or that has gone on from a set.
func (ss *session) requireDetachedAt(ctx context.Context, executed string) error {
	if err := ss.requireReadOnly(ctx); err != nil {
		return err
	}
	rows, err := ss.replicaStatus(ctx)
	if err != nil {
		return err
	}
	now, err := ss.version.executedGTIDs(ctx, ss)
	if err == nil && (len(rows) > 0 || now != executed) {
		err = fmt.Errorf("%w: it has a replication source, or has executed more transactions", ErrPosition)
	}
	return err
}

// GTIDsBeforeErrant is what a server that has executed a set had executed before its own transactions,
// the first of which its logs have at a place.
func (s *Server) GTIDsBeforeErrant(ctx context.Context, executed, own string, at rowlog.Position) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) { return ss.version.gtidsBeforeErrant(ctx, ss, executed, own, at) })
}

func (mySQL) gtidsBeforeErrant(_ context.Context, _ *session, executed, own string, _ rowlog.Position) (string, error) {
	return gtidset.Subtract(executed, own)
}

// gtidsBeforeErrant: the server knows what comes before a place in each domain. Of who wrote its own
// nothing else is left.
func (mariaDB) gtidsBeforeErrant(ctx context.Context, ss *session, executed, own string, at rowlog.Position) (string, error) {
	r, err := ss.queryRow(ctx, "read the position before the errant transactions", "SELECT BINLOG_GTID_POS(?, ?) AS pos", filepath.Base(at.File), at.Offset)
	if err != nil {
		return "", err
	}
	position := r.mariadbGTIDs("pos")
	if r.isNull("pos") || r.err() != nil {
		return "", errors.Join(errors.New("the server cannot find that position in its binary logs"), r.err())
	}

	all, err := parseMariaDBGTIDs(executed)
	if err != nil {
		return "", err
	}
	errant, err := parseMariaDBGTIDs(own)
	if err != nil {
		return "", err
	}

	others := slices.DeleteFunc(all.MariaDB(), func(gtid gtidset.MariaDBGTID) bool {
		_, found := errant.LastOf(gtid.Domain, gtid.ServerID)
		return found
	})
	return gtidset.FromMariaDB(others).Union(position).String(), nil
}

// ResetGTIDExecuted makes a set all that this closed server has executed. Its binary logs go.
func (s *Server) ResetGTIDExecuted(ctx context.Context, executed, set string) error {
	return s.withSession(ctx, func(ss *session) error {
		if err := ss.requireDetachedAt(ctx, executed); err != nil {
			return err
		}
		return ss.setGTIDExecuted(ctx, set)
	})
}

// ClearGTIDs is [Server.ResetGTIDExecuted] with the empty set.
func (s *Server) ClearGTIDs(ctx context.Context, executed string) error {
	return s.withSession(ctx, func(ss *session) error {
		if err := ss.requireDetachedAt(ctx, executed); err != nil {
			return err
		}
		_, err := ss.version.setExecutedGTIDs(ctx, ss, "")
		return err
	})
}
