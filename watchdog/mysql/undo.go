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

// ChangedTable is a table whose rows were changed, with a summary of what the binary log has recorded of the changes.
type ChangedTable struct {
	model.TableName
	MissingColumns []int // the indexes of the columns that some row image lacks
	CascadesLogged bool  // the log also has the rows that foreign keys have changed
}

// Add notes in t how completely the binary log has recorded one row change. It adds the columns that the change's row
// images lack to t.MissingColumns. It clears t.CascadesLogged unless the log also records the rows that cascading
// foreign keys have changed. Add never sets that field to true, so the caller must initialise it.
func (t *ChangedTable) Add(change rowlog.Change) {
	t.CascadesLogged = t.CascadesLogged && change.Table().Cascades

	for _, image := range []*rowlog.Image{change.Before, change.After} {
		if image == nil {
			continue
		}
		for _, columnIndex := range image.MissingColumns() {
			if !slices.Contains(t.MissingColumns, columnIndex) {
				t.MissingColumns = append(t.MissingColumns, columnIndex)
			}
		}
	}
}

// UndoBlocker explains why the changes to these tables cannot be rolled back from the binary log. It returns "" if they
// can.
func (s *Server) UndoBlocker(ctx context.Context, tables []ChangedTable) (string, error) {
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) (string, error) {
		if len(tables) == 0 {
			return "", nil
		}
		if reason, err := ss.whyCannotWriteRows(ctx); reason != "" || err != nil {
			return reason, err
		}

		// A prepared XA transaction holds row locks. A crash of MariaDB right after logging an XA transaction can leave
		// it prepared, even if the client has used XA COMMIT ONE PHASE.
		if ss.version.flavor == flavorMariaDB {
			prepared, err := ss.query(ctx, "list prepared transactions", "XA RECOVER")
			if err != nil || len(prepared) > 0 {
				return "prepared transactions hold row locks: XA RECOVER lists them", err
			}
		}

		for _, table := range tables {
			if reason, err := ss.whyCannotUndoTable(ctx, table); reason != "" || err != nil {
				return reason, err
			}
		}
		return "", nil
	})
}

// whyCannotUndoTable explains why the changes to one table cannot be rolled back. It returns "" if they can.
func (ss *session) whyCannotUndoTable(ctx context.Context, table ChangedTable) (string, error) {
	innodbCount, err := ss.queryScalar(ctx, "read the engine of a table", `SELECT COUNT(*) AS answer FROM information_schema.TABLES
				WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND TABLE_TYPE = 'BASE TABLE' AND ENGINE = 'InnoDB'`, table.Schema, table.Table)
	if err != nil || innodbCount == "0" {
		return table.String() + " is not an InnoDB table", err
	}

	if cascades, err := ss.hasUnloggedCascades(ctx, table); cascades || err != nil {
		return "a foreign key cascades changes from " + table.String() + " to other rows, which the binary log may not record", err
	}
	if incomplete, err := ss.logLacksColumns(ctx, table); incomplete || err != nil {
		return "the binary log lacks full row images for " + table.String() + " (binlog_row_image)", err
	}
	return ss.rowEventSideEffects(ctx, table.TableName)
}

// hasUnloggedCascades reports whether a foreign key cascades changes from this table to child rows that the binary log
// may not record. If table.CascadesLogged is false, every cascading foreign key counts. Otherwise only those in another
// schema count, because binlog_ignore_db or binlog_do_db may exclude that schema from the log.
func (ss *session) hasUnloggedCascades(ctx context.Context, table ChangedTable) (bool, error) {
	const what = "read the foreign keys that reference a table"
	if ss.version.flavor != flavorMariaDB {
		count, err := ss.queryScalar(ctx, what, `SELECT COUNT(*) AS answer FROM information_schema.REFERENTIAL_CONSTRAINTS
			WHERE UNIQUE_CONSTRAINT_SCHEMA = ? AND REFERENCED_TABLE_NAME = ?
			AND (DELETE_RULE NOT IN ('RESTRICT', 'NO ACTION') OR UPDATE_RULE NOT IN ('RESTRICT', 'NO ACTION'))
			AND NOT (? AND CONSTRAINT_SCHEMA = UNIQUE_CONSTRAINT_SCHEMA)`, table.Schema, table.Table, table.CascadesLogged)
		return count != "0", err
	}

	// MariaDB would open every table to answer from REFERENTIAL_CONSTRAINTS. The low four bits of TYPE are CASCADE
	// and SET NULL, on delete and on update. A table with a similar name can match, which at worst refuses a safe rollback.
	const query = `SELECT REF_NAME AS parent, BINARY SUBSTRING_INDEX(REF_NAME, '/', 1) = SUBSTRING_INDEX(FOR_NAME, '/', 1) AS same_schema
		FROM information_schema.INNODB_SYS_FOREIGN WHERE TYPE & 15`
	name := encodeTableName(table.TableName)
	found := false
	err := ss.queryEach(ctx, slowTimeout, what, query, func(r *row) {
		logged := table.CascadesLogged && r.yes("same_schema")
		found = found || !logged && strings.EqualFold(innodbName(r.text("parent")), name)
	})
	return err != nil || found, err
}

// logLacksColumns reports whether the row images lack a column that is needed to restore the rows. MariaDB omits
// generated columns, and the hidden columns that follow all others. Neither kind is needed.
func (ss *session) logLacksColumns(ctx context.Context, table ChangedTable) (bool, error) {
	if len(table.MissingColumns) == 0 {
		return false, nil
	}

	if err := ss.showGeneratedKeys(ctx); err != nil {
		return false, err
	}
	columns, err := ss.query(ctx, "list generated columns", `SELECT COALESCE(GENERATION_EXPRESSION, '') <> '' AS made FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION`, table.Schema, table.Table)
	if err != nil {
		return false, err
	}

	isRequired := func(i int) bool { return i < len(columns) && !columns[i].yes("made") }
	return slices.ContainsFunc(table.MissingColumns, isRequired), columns.err()
}

// errDryRun makes applyChanges roll back a transaction that has succeeded.
var errDryRun = errors.New("dry run")

// ErrUndoStateUnknown means that Undo cannot tell whether an earlier attempt has already rolled the changes back.
var ErrUndoStateUnknown = errors.New("cannot tell whether the changes were already rolled back")

// Undo rolls back row changes that this server has made, in reverse order. It uses one transaction that is not written
// to the binary log. binlogPath is any of the server's binary logs, and supplies the format description for the row
// events. The server must be read-only and have no replication source. Its executed GTID set must equal expectedSet.
//
// isRetry means that an earlier call may already have rolled the changes back. If it has, Undo changes nothing.
func (s *Server) Undo(ctx context.Context, binlogPath, expectedSet string, changes []rowlog.Change, isRetry bool) error {
	if len(changes) == 0 {
		return nil
	}
	if isRetry {
		if err := s.requirePrimaryKeys(ctx, changes); err != nil {
			return err
		}
	}
	formatDescription, err := rowlog.FormatDescription(ctx, s, binlogPath)
	if err != nil {
		return err
	}

	undoErr := s.applyChanges(ctx, formatDescription, expectedSet, rowlog.Inverse(changes), nil)
	if !slices.Contains(rowErrnos, int(errno(undoErr))) {
		return wrapError("roll back changes", undoErr)
	}

	// The rollback has failed on a missing or duplicate row, so it may have been done before. Test that with a dry run:
	// if the original changes all apply again, they were already rolled back.
	redoErr := s.applyChanges(ctx, formatDescription, expectedSet, changes, errDryRun)
	if errors.Is(redoErr, errDryRun) {
		return nil
	}
	return fmt.Errorf("roll back changes: %w", errors.Join(undoErr, redoErr))
}

// requirePrimaryKeys returns ErrUndoStateUnknown if one of the changed tables has no primary key. It is called before
// retrying a rollback that may already have succeeded. Without a primary key, the retry could change other rows that
// have the same values.
func (s *Server) requirePrimaryKeys(ctx context.Context, changes []rowlog.Change) error {
	checked := map[model.TableName]bool{}
	return s.withSession(ctx, func(ss *session) error {
		for _, change := range changes {
			table := tableOf(change)
			if checked[table] {
				continue
			}
			checked[table] = true

			keyColumns, err := ss.queryScalar(ctx, "read the primary key of a table", `SELECT COUNT(*) AS answer FROM information_schema.STATISTICS
				WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND INDEX_NAME = 'PRIMARY'`, table.Schema, table.Table)
			if err != nil {
				return err
			}
			if keyColumns == "0" {
				return fmt.Errorf("%w: %s has no primary key", ErrUndoStateUnknown, table)
			}
		}
		return nil
	})
}

// applyChanges applies row changes in one transaction that is not written to the binary log. It fails unless the server
// is read-only, has no replication source, and its executed GTID set equals expectedSet.
//
// A non-nil rollBackWith requests a dry run. If all changes apply, the transaction is then rolled back, and
// rollBackWith is returned as the error.
func (s *Server) applyChanges(ctx context.Context, formatDescription, expectedSet string, changes []rowlog.Change, rollBackWith error) error {
	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	defer ss.disconnect() // discards the session's settings and any uncommitted changes

	return ss.inUnloggedTransaction(ctx, ss.rowEventSettings(formatDescription), func(ctx context.Context) error {
		if err := ss.applyRowEvents(ctx, changes); err != nil {
			return err
		}
		if err := ss.requireDetachedAt(ctx, expectedSet); err != nil {
			return err
		}
		return rollBackWith
	})
}

// requireDetachedAt returns an error unless the server is read-only and has no replication source, and its executed
// GTID set equals expectedSet.
func (ss *session) requireDetachedAt(ctx context.Context, expectedSet string) error {
	if err := ss.requireReadOnly(ctx); err != nil {
		return err
	}
	channels, err := ss.replicaStatus(ctx)
	if err != nil {
		return err
	}
	current, err := ss.version.executedGTIDs(ctx, ss)
	if err != nil {
		return err
	}

	if len(channels) > 0 || current != expectedSet {
		return fmt.Errorf("%w: it has a replication source, or has executed more transactions", ErrWrongPosition)
	}
	return nil
}

// GTIDsBeforeErrant returns the GTID set that the server had before its errant transactions. The parameters executed
// and errant hold its current GTID set and its errant GTIDs. firstErrant is where the first errant transaction begins
// in its binary logs.
func (s *Server) GTIDsBeforeErrant(ctx context.Context, executed, errant string, firstErrant rowlog.Position) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) {
		return ss.version.gtidsBeforeErrant(ctx, ss, executed, errant, firstErrant)
	})
}

// gtidsBeforeErrant returns the executed GTID set without the errant transactions.
func (mySQL) gtidsBeforeErrant(_ context.Context, _ *session, executed, errant string, _ rowlog.Position) (string, error) {
	return gtidset.Subtract(executed, errant)
}

// gtidsBeforeErrant returns the GTID set that the server had before its errant transactions. The parameter executed
// holds its current set, and firstErrant is where the first errant transaction begins in the binary log. The result has
// the last GTID of each domain before firstErrant. It also keeps each current entry whose domain and server id have no
// errant transaction.
func (mariaDB) gtidsBeforeErrant(ctx context.Context, ss *session, executed, errant string, firstErrant rowlog.Position) (string, error) {
	r, err := ss.queryBinlogGTIDPos(ctx, "read the position before the errant transactions",
		filepath.Base(firstErrant.File), firstErrant.Offset)
	if err != nil {
		return "", err
	}
	position := r.mariadbGTIDs("answer")
	if r.isNull("answer") || r.err() != nil {
		return "", errors.Join(errors.New("the server cannot find that position in its binary logs"), r.err())
	}

	executedSet, err := parseMariaDBGTIDs(executed)
	if err != nil {
		return "", err
	}
	errantSet, err := parseMariaDBGTIDs(errant)
	if err != nil {
		return "", err
	}

	others := slices.DeleteFunc(executedSet.MariaDB(), func(gtid gtidset.MariaDBGTID) bool {
		_, found := errantSet.LastOf(gtid.Domain, gtid.ServerID)
		return found
	})
	return gtidset.FromMariaDB(others).Union(position).String(), nil
}

// ResetGTIDExecuted replaces the server's executed GTID set with newSet, and deletes its binary logs. The server must
// be read-only and have no replication source. Its executed GTID set must equal expectedSet.
func (s *Server) ResetGTIDExecuted(ctx context.Context, expectedSet, newSet string) error {
	return s.withSession(ctx, func(ss *session) error {
		if err := ss.requireDetachedAt(ctx, expectedSet); err != nil {
			return err
		}
		return ss.setGTIDExecuted(ctx, newSet)
	})
}

// ClearGTIDs empties the server's executed GTID set, and deletes its binary logs. The server must be read-only and have
// no replication source. Its executed GTID set must equal expectedSet.
func (s *Server) ClearGTIDs(ctx context.Context, expectedSet string) error {
	return s.withSession(ctx, func(ss *session) error {
		if err := ss.requireDetachedAt(ctx, expectedSet); err != nil {
			return err
		}
		_, err := ss.version.setExecutedGTIDs(ctx, ss, "")
		return err
	})
}
