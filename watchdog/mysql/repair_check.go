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

// RepairBlocker says in words why this account cannot repair rows here, or not those at which
// the applier has stopped; empty: it can, as far as is known.
func (s *Server) RepairBlocker(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) {
		if why, err := ss.whyCannotWriteRows(ctx); why != "" || err != nil {
			return why, err
		}
		r := restoreTx{ss: ss}
		err := r.readExpectations(ctx, 0)
		if err == nil || errors.Is(err, ErrApplierRunning) || errors.Is(err, ErrStatementTimeout) || errors.Is(err, ErrDown) {
			return "", nil
		}
		return err.Error(), nil
	})
}

// whyCannotWriteRows says in words why no rows of a log can be written here: the account lacks
// rights, or an event would always write too.
func (ss *session) whyCannotWriteRows(ctx context.Context) (string, error) {
	var lacks []string
	for _, right := range ss.version.syntax().repairPrivileges {
		err := ss.requirePrivilege(ctx, right)
		if errors.Is(err, ErrDenied) {
			lacks = append(lacks, right)
		} else if err != nil {
			return "", err
		}
	}
	if len(lacks) == 0 {
		next, err := ss.nextWritingEvent(ctx)
		return next.refusal(), err
	}
	return fmt.Sprintf("the account %s lacks %s on *.*; `resilver grants` prints the required GRANT statements", ss.server.opts.User, strings.Join(lacks, ", ")), nil
}

// whyCannotRestoreTable says in words why the rows of a table cannot be repaired; empty: they can.
func (ss *session) whyCannotRestoreTable(ctx context.Context, t model.TableName) (string, error) {
	l, err := ss.readLayout(ctx, t, model.HashCRC)
	if errors.Is(err, errNoTable) {
		kind, err := ss.queryScalar(ctx, "read the type of a table",
			"SELECT COALESCE(MAX(REPLACE(LOWER(TABLE_TYPE), ' ', '-')), 'missing') AS answer FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?", t.Schema, t.Table)
		return fmt.Sprintf("%s cannot be compared: %s", t, kind), err
	}
	if err != nil {
		return "", wrapError(t.String(), err)
	}
	if err := l.checkCopyable(); err != nil {
		return err.Error(), nil
	}
	n, err := ss.queryScalar(ctx, "read the engine of a table",
		"SELECT COUNT(*) AS answer FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND ENGINE = 'InnoDB'", t.Schema, t.Table)
	if err == nil && n == "0" {
		return t.String() + " is not an InnoDB table", nil
	}
	if err != nil {
		return "", err
	}
	return ss.rowEventSideEffects(ctx, t)
}

// checkWritableBySQL refuses a table whose rows cannot be removed or written by SQL as they are
// meant: something else would change, or an index depends on the time zone of who writes.
func (ss *session) checkWritableBySQL(ctx context.Context, l *tableLayout) error {
	if why, err := ss.sqlSideEffects(ctx, l.TableName); why != "" || err != nil {
		return errors.Join(err, errorFromReason(why))
	}
	if is, err := ss.hasTimeZoneIndex(ctx, l); is || err != nil {
		return errors.Join(err, fmt.Errorf("%s has an index that depends on the session time zone", l.TableName))
	}
	return nil
}

// RestoreSuperReadOnly gives a server the super_read_only back that it had, after what has ended it
// for a moment died.
func (s *Server) RestoreSuperReadOnly(ctx context.Context) error {
	return s.retryOnTimeout(ctx, func(ss *session) error {
		if ss.version.flavor != flavorMySQL {
			return nil
		}
		return ss.exec(ctx, changeTimeout, "restore super_read_only", "SET GLOBAL super_read_only = @@GLOBAL.read_only")
	})
}

// Lines of a table's definition, and what is in them.
var (
	columnLinePattern      = regexp.MustCompile("^ *(`.+?`) (timestamp)?")
	indexLinePattern       = regexp.MustCompile("^ *[A-Z ]*KEY `")
	functionalIndexPattern = regexp.MustCompile(`[(,]\(`) // an index of more than columns
	virtualColumnPattern   = regexp.MustCompile(`GENERATED ALWAYS AS \(.*\) VIRTUAL`)
	unixTimePattern        = regexp.MustCompile(`(from_unixtime|unix_timestamp)\(`)
)

// hasTimeZoneIndex says that an index holds what was computed in the time zone of the session that
// wrote the row, such as the DATE() of a TIMESTAMP. A row that is written in another zone
// is not found by it, and one that is removed leaves its entry there: the index is corrupt
// (MySQL 9.7.4, MariaDB 10.11).
func (ss *session) hasTimeZoneIndex(ctx context.Context, l *tableLayout) (bool, error) {
	r, err := ss.queryRow(ctx, "read the definition of a table", "SHOW CREATE TABLE "+l.quotedName())
	if err != nil {
		return false, err
	}
	return definesTimeZoneIndex(r.text("Create Table")), r.err()
}

func definesTimeZoneIndex(definition string) bool {
	var stamps, computed []string // columns
	for line := range strings.Lines(definition) {
		has := func(names []string) bool {
			return slices.ContainsFunc(names, func(n string) bool { return strings.Contains(line, n) })
		}
		depends := has(stamps) || has(computed) || unixTimePattern.MatchString(line)
		switch column := columnLinePattern.FindStringSubmatch(line); {
		case indexLinePattern.MatchString(line):
			if has(computed) || depends && functionalIndexPattern.MatchString(line) {
				return true
			}
		case column == nil:
		case column[2] != "":
			stamps = append(stamps, column[1])
		case depends && virtualColumnPattern.MatchString(line):
			computed = append(computed, column[1])
		}
	}
	return false
}
