package mysql

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// RepairBlocker explains why resilver cannot repair rows on this server. It first checks that the sidecar can write
// rows at all. If the applier has stopped on an error, it also checks that the relay log allows restoring the rows that
// the failed transaction needs. It returns "" if no obstacle is known.
func (s *Server) RepairBlocker(ctx context.Context) (string, error) {
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) (string, error) {
		if reason, err := ss.whyCannotWriteRows(ctx); reason != "" || err != nil {
			return reason, err
		}

		tx := restoreTx{ss: ss}
		err := tx.readExpectations(ctx, 0)
		if err == nil || errors.Is(err, ErrApplierRunning) || errors.Is(err, ErrStatementTimeout) || errors.Is(err, ErrDown) {
			return "", nil
		}
		return err.Error(), nil
	})
}

// whyCannotWriteRows explains why a row repair cannot write on this server: the account lacks privileges, or a
// scheduled event of the server would write during the repair. It returns "" if rows can be written.
func (ss *session) whyCannotWriteRows(ctx context.Context) (string, error) {
	var missing []string
	for _, privilege := range ss.version.syntax().repairPrivileges {
		err := ss.requirePrivilege(ctx, privilege)
		if errors.Is(err, ErrDenied) {
			missing = append(missing, privilege)
		} else if err != nil {
			return "", err
		}
	}
	if len(missing) > 0 {
		return fmt.Sprintf("the account %s lacks %s on *.*; `resilver grants` prints the required GRANT statements",
			ss.server.opts.User, strings.Join(missing, ", ")), nil
	}

	event, err := ss.nextWritingEvent(ctx)
	return event.refusal(), err
}

// whyCannotRestoreTable explains why a table's rows cannot be restored from row events. It returns "" if they can.
func (ss *session) whyCannotRestoreTable(ctx context.Context, table model.TableName) (string, error) {
	layout, err := ss.readLayout(ctx, table)
	if errors.Is(err, errNoTable) {
		tableType, err := ss.queryScalar(ctx, "read the type of a table",
			"SELECT COALESCE(MAX(REPLACE(LOWER(TABLE_TYPE), ' ', '-')), 'missing') AS answer FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?",
			table.Schema, table.Table)
		return fmt.Sprintf("%s cannot be compared: %s", table, tableType), err
	}
	if err != nil {
		return "", wrapError(table.String(), err)
	}
	if err := layout.checkCopyable(); err != nil {
		return err.Error(), nil
	}

	innodbCount, err := ss.queryScalar(ctx, "read the engine of a table",
		"SELECT COUNT(*) AS answer FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND ENGINE = 'InnoDB'",
		table.Schema, table.Table)
	if err != nil {
		return "", err
	}
	if innodbCount == "0" {
		return table.String() + " is not an InnoDB table", nil
	}

	return ss.rowEventSideEffects(ctx, table)
}

// checkWritableBySQL returns an error if INSERT and DELETE are not safe on a table: they would fire a trigger, or an
// index depends on the time zone of the writing session.
func (ss *session) checkWritableBySQL(ctx context.Context, layout *tableLayout) error {
	if reason, err := ss.sqlSideEffects(ctx, layout.TableName); reason != "" || err != nil {
		return errors.Join(err, errorFromReason(reason))
	}

	found, err := ss.hasTimeZoneIndex(ctx, layout)
	if err != nil {
		return err
	}
	if found {
		return fmt.Errorf("%s has an index that depends on the session time zone", layout.TableName)
	}
	return nil
}

// errorFromReason turns an explanation into an error. It returns nil for an empty one.
func errorFromReason(reason string) error {
	if reason == "" {
		return nil
	}
	return errors.New(reason)
}

// RestoreSuperReadOnly turns super_read_only on again on a read-only MySQL server. resilver turns that variable off
// temporarily for some writes, so this is needed if the sidecar has died during one.
func (s *Server) RestoreSuperReadOnly(ctx context.Context) error {
	return s.retryOnTimeout(ctx, func(ss *session) error {
		if ss.version.flavor != flavorMySQL {
			return nil
		}
		return ss.exec(ctx, changeTimeout, "restore super_read_only", "SET GLOBAL super_read_only = @@GLOBAL.read_only")
	})
}

// These patterns match lines of SHOW CREATE TABLE.
var (
	columnLinePattern      = regexp.MustCompile("^ *(`.+?`) (timestamp)?")
	indexLinePattern       = regexp.MustCompile("^ *[A-Z ]*KEY `")
	functionalIndexPattern = regexp.MustCompile(`[(,]\(`) // a key part that is an expression
	virtualColumnPattern   = regexp.MustCompile(`GENERATED ALWAYS AS \(.*\) VIRTUAL`)
	storedColumnPattern    = regexp.MustCompile(`GENERATED ALWAYS AS \(.*\) STORED`)
	unixTimePattern        = regexp.MustCompile(`(from_unixtime|unix_timestamp)\(`)
)

// hasTimeZoneIndex reports whether an index stores values that were computed in the time zone of the writing session,
// such as the DATE() of a TIMESTAMP. Writing in another time zone corrupts such an index: it does not find an inserted
// row, and keeps the entry of a deleted one (seen on MySQL 9.7.4 and MariaDB 10.11).
func (ss *session) hasTimeZoneIndex(ctx context.Context, layout *tableLayout) (bool, error) {
	r, err := ss.queryRow(ctx, "read the definition of a table", "SHOW CREATE TABLE "+layout.quotedName())
	if err != nil {
		return false, err
	}
	return dependsOnTimeZone(r.text("Create Table")).index, r.err()
}

// timeZoneUse says what a table stores that was computed in the time zone of the writing session.
type timeZoneUse struct {
	index  bool // on a virtual column or an expression
	column bool
}

// dependsOnTimeZone reads a CREATE TABLE statement.
func dependsOnTimeZone(createTable string) (use timeZoneUse) {
	var timestampColumns []string
	var dependentColumns []string // virtual columns that depend on the time zone

	for line := range strings.Lines(createTable) {
		mentions := func(columns []string) bool {
			return slices.ContainsFunc(columns, func(name string) bool { return strings.Contains(line, name) })
		}
		usesTimeZone := mentions(timestampColumns) || mentions(dependentColumns) || unixTimePattern.MatchString(line)

		if indexLinePattern.MatchString(line) {
			use.index = use.index || mentions(dependentColumns) || usesTimeZone && functionalIndexPattern.MatchString(line)
			continue
		}

		match := columnLinePattern.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		use.column = use.column || usesTimeZone && storedColumnPattern.MatchString(line)
		name := match[1]
		isTimestamp := match[2] != ""
		if isTimestamp {
			timestampColumns = append(timestampColumns, name)
		} else if usesTimeZone && virtualColumnPattern.MatchString(line) {
			dependentColumns = append(dependentColumns, name)
		}
	}
	return use
}
