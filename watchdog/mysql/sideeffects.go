package mysql

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
)

// Whoever writes rows of a replica asks here whether that would change anything else. Foreign
// keys change nothing: sessions that write do not look at them, and the rows of a log, which
// decide for themselves, say the same. What cannot be kept off for one session is a reason to
// write none; global variables are the applier's too.

// sqlSideEffects says in words what else might change if INSERT and DELETE wrote rows of a
// table; empty: nothing.
func (ss *session) sqlSideEffects(ctx context.Context, t model.TableName) (string, error) {
	if err := ss.requirePrivilege(ctx, "TRIGGER"); err != nil { // it would be shown none
		return "", err
	}
	name, err := ss.queryScalar(ctx, "look for triggers", `SELECT COALESCE(MIN(TRIGGER_NAME), '') AS answer FROM information_schema.TRIGGERS
		WHERE EVENT_OBJECT_SCHEMA = ? AND EVENT_OBJECT_TABLE = ?`, t.Schema, t.Table)
	if err != nil || name == "" {
		return "", err
	}
	return fmt.Sprintf("trigger %s on %s would fire and may change other rows", name, t), nil
}

// rowEventSideEffects says the same of rows that are written as a log has them. MySQL runs no
// triggers for them.
func (ss *session) rowEventSideEffects(ctx context.Context, t model.TableName) (string, error) {
	if ss.version.flavor != flavorMariaDB {
		return "", nil
	}
	how, err := ss.queryRow(ctx, "read how row events are applied", "SELECT @@GLOBAL.slave_run_triggers_for_rbr = 'ENFORCE' AS enforced, @@GLOBAL.slave_exec_mode <> 'STRICT' AS replaces")
	if err != nil {
		return "", err
	}
	if how.yes("replaces") {
		return "slave_exec_mode is not STRICT, so row events may overwrite other rows", how.err()
	}
	if !how.yes("enforced") || how.err() != nil {
		return "", how.err()
	}
	why, err := ss.sqlSideEffects(ctx, t)
	if why != "" {
		why += " (slave_run_triggers_for_rbr=ENFORCE)"
	}
	return why, err
}

// applyRowEvents changes rows as a log has them, and nothing else.
func (ss *session) applyRowEvents(ctx context.Context, changes []rowlog.Change) error {
	asked := map[model.TableName]bool{}
	for _, c := range changes {
		c.Table().WithoutTriggers()
		t := tableOf(c)
		if asked[t] {
			continue
		}
		asked[t] = true
		if why, err := ss.rowEventSideEffects(ctx, t); why != "" || err != nil {
			return errors.Join(err, errorFromReason(why))
		}
	}
	for _, text := range rowlog.Statements(changes, writeStatementBytes) {
		if err := ss.exec(ctx, localChunkTimeout, "apply row events", "BINLOG '"+text+"'"); err != nil {
			return err
		}
	}
	return nil
}
