package mysql

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
)

// This file checks whether writing rows on a replica would change anything else. Foreign keys have no such effect: the
// writing sessions turn off foreign_key_checks, and so do the row events, which carry their own flag for it. If a side
// effect cannot be turned off for one session, no rows are written, because a global variable also affects the applier.

// sqlSideEffects describes what else could change if INSERT and DELETE wrote rows of a table. It returns "" if nothing
// could.
func (ss *session) sqlSideEffects(ctx context.Context, table model.TableName) (string, error) {
	// Without this privilege, the server lists no triggers.
	if err := ss.requirePrivilege(ctx, "TRIGGER"); err != nil {
		return "", err
	}

	trigger, err := ss.queryScalar(ctx, "look for triggers", `SELECT COALESCE(MIN(TRIGGER_NAME), '') AS answer FROM information_schema.TRIGGERS
		WHERE EVENT_OBJECT_SCHEMA = ? AND EVENT_OBJECT_TABLE = ?`, table.Schema, table.Table)
	if err != nil || trigger == "" {
		return "", err
	}
	return fmt.Sprintf("trigger %s on %s would fire and may change other rows", trigger, table), nil
}

// rowEventSideEffects describes what else could change if row events were applied to a table. It returns "" if nothing
// could. MySQL never runs triggers for row events.
func (ss *session) rowEventSideEffects(ctx context.Context, table model.TableName) (string, error) {
	if ss.version.flavor != flavorMariaDB {
		return "", nil
	}

	settings, err := ss.queryRow(ctx, "read how row events are applied",
		"SELECT @@GLOBAL.slave_run_triggers_for_rbr = 'ENFORCE' AS enforced, @@GLOBAL.slave_exec_mode <> 'STRICT' AS replaces")
	if err != nil {
		return "", err
	}
	if settings.yes("replaces") {
		return "slave_exec_mode is not STRICT, so row events may overwrite other rows", settings.err()
	}
	if !settings.yes("enforced") || settings.err() != nil {
		return "", settings.err()
	}

	reason, err := ss.sqlSideEffects(ctx, table)
	if reason != "" {
		reason += " (slave_run_triggers_for_rbr=ENFORCE)"
	}
	return reason, err
}

// applyRowEvents applies row changes with BINLOG statements. It first checks each table, and fails without writing if
// the events could change other rows too, for example by firing a trigger.
func (ss *session) applyRowEvents(ctx context.Context, changes []rowlog.Change) error {
	checked := map[model.TableName]bool{}
	for _, change := range changes {
		change.Table().DisableTriggers()

		table := tableOf(change)
		if checked[table] {
			continue
		}
		checked[table] = true
		if reason, err := ss.rowEventSideEffects(ctx, table); reason != "" || err != nil {
			return errors.Join(err, errorFromReason(reason))
		}
	}

	for _, events := range rowlog.Statements(changes, writeStatementBytes) {
		if err := ss.exec(ctx, localChunkTimeout, "apply row events", "BINLOG '"+events+"'"); err != nil {
			return err
		}
	}
	return nil
}
