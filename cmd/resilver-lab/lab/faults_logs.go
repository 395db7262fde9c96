package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// logFaults remove or damage binary logs on the primary that the replica still needs.
var logFaults = []Fault{
	{
		Name:    "purged",
		Summary: "the primary purges binary logs that the stopped replica still needs",
		inject: sequence(
			onReplica("STOP REPLICA"),
			onPrimary("INSERT INTO lab.faults (note) VALUES ('purged')"),
			purgePrimaryLogs,
			onReplica("START REPLICA"),
			awaitPurgedError,
			awaitStatus("Replica_IO_Running", "No"),
		),
	},
	{
		Name:    "source-log-missing",
		Summary: "a binary log that the stopped replica still needs is deleted on the primary",
		inject:  damageSourceLog(os.Remove),
	},
	{
		Name:    "source-log-damaged",
		Summary: "a binary log that the stopped replica still needs is overwritten on the primary",
		inject:  damageSourceLog(func(path string) error { return overwriteAt(path, 0) }),
	},
}

// awaitPurgedError waits until the receiver reports that its source lacks binary logs that it needs.
func awaitPurgedError(ctx context.Context, inj *injection) error {
	return awaitStatus("Last_IO_Errno", inj.engine.purgedErrno)(ctx, inj)
}

// purgePrimaryLogs purges the binary logs that only this replica still needs. It first waits until the other replicas
// have received them, because those would otherwise break too.
func purgePrimaryLogs(ctx context.Context, inj *injection) error {
	if _, err := inj.rotatePrimaryLog(ctx); err != nil {
		return err
	}
	return inj.primary.PurgeLogs(ctx, settleTimeout)
}

// overwriteAt overwrites 64 bytes of a file with garbage, starting at position.
func overwriteAt(path string, position int64) (err error) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("overwrite a log: %w", err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	_, err = file.WriteAt([]byte(strings.Repeat("nonsense", 8)), position)
	return err
}

// logBackupSuffix is appended to the name of the intact copy of a binary log that a fault damages. RepairReplica restores that
// copy.
const logBackupSuffix = ".away"

// damageSourceLog returns a step that stops the replica, writes a transaction to a new binary log on the primary, and
// calls damage on that log after backing it up. It then starts the replica and waits for the receiver to fail.
func damageSourceLog(damage func(path string) error) step {
	damageAndRestart := func(ctx context.Context, inj *injection) error {
		logName, err := inj.rotatePrimaryLog(ctx)
		if err != nil {
			return err
		}
		basename, err := inj.primary.QueryValue(ctx, "SELECT @@global.log_bin_basename")
		if err != nil {
			return err
		}

		path := filepath.Join(filepath.Dir(basename), logName)
		if _, err := runCommand(ctx, "cp", "-a", path, path+logBackupSuffix); err != nil {
			return fmt.Errorf("back up a binary log: %w", err)
		}
		if err := errors.Join(damage(path), inj.replica.ExecSQL(ctx, "START REPLICA")); err != nil {
			return err
		}

		// If the log is missing, MariaDB's receiver keeps reconnecting and reports no error.
		if inj.engine.name == MariaDB && !exists(path) {
			return awaitStatus("Replica_IO_State", "Waiting to reconnect after a failed master event read")(ctx, inj)
		}
		return awaitPurgedError(ctx, inj)
	}

	return sequence(
		onReplica("STOP REPLICA"),
		onPrimary("FLUSH BINARY LOGS; INSERT INTO lab.faults (note) VALUES ('spoiled')"),
		damageAndRestart,
	)
}

// rotatePrimaryLog makes the primary start a new binary log, and returns the name of the previous one. It waits until
// all replicas except the one being broken have received that log.
func (inj *injection) rotatePrimaryLog(ctx context.Context) (string, error) {
	if err := inj.primary.ExecSQL(ctx, "FLUSH BINARY LOGS"); err != nil {
		return "", err
	}
	logs, err := inj.primary.QueryRows(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return "", err
	}
	if len(logs) < 2 {
		return "", errors.New("the primary has only one binary log")
	}

	executed, err := inj.primary.ExecutedGTIDs(ctx) // includes every transaction in the previous logs
	if err != nil {
		return "", err
	}
	for _, other := range inj.cluster.serversExcept(inj.replica) {
		// For the primary, which has no receiver, this returns at once.
		if err := other.WaitReceived(ctx, executed); err != nil {
			return "", err
		}
	}
	return logs[len(logs)-2]["Log_name"], nil
}

// relayFaults remove or damage the replica's relay logs.
var relayFaults = []Fault{
	{
		Name:    "relay-log-damaged",
		Summary: "a relay log is corrupted at the SQL thread's position",
		inject:  sequence(damageRelayLog(overwriteAt), awaitApplierError("13121", "1594")),
	},
	{
		Name:    "relay-log-missing",
		Summary: "the SQL thread's current relay log is deleted",
		inject: sequence(
			damageRelayLog(func(path string, _ int64) error { return os.Remove(path) }),
			awaitApplierError("13117", "1593"),
		),
	},
	{
		// The restarted server cannot find its relay logs. Neither thread runs, and neither reports an error.
		Name:    "relay-index-missing",
		Summary: "the relay log index is deleted while the replica's mysqld is stopped",
		inject:  sequence(deleteRelayIndex, awaitStatus("Replica_IO_Running", "No")),
	},
}

// applierRelayPosition returns the relay log and the offset at which the replica's applier reads next.
func (inj *injection) applierRelayPosition(ctx context.Context) (path string, position int64, err error) {
	status, err := inj.replica.ReplicaStatus(ctx)
	if err != nil {
		return "", 0, err
	}
	position, err = strconv.ParseInt(status["Relay_Log_Pos"], 10, 64)
	if err != nil {
		return "", 0, fmt.Errorf("read the position in the relay log: %w", err)
	}

	dir := inj.replica.Datadir
	if inj.replica.Layout() == LayoutSplit {
		dir = inj.replica.LogDir()
	}
	return filepath.Join(dir, status["Relay_Log_File"]), position, nil
}

// damageRelayLog returns a step that stops the applier, lets the replica receive a transaction, and calls damage with
// the relay log and offset that the applier reads next. It then starts the applier again.
func damageRelayLog(damage func(path string, position int64) error) step {
	damageOnceReceived := func(ctx context.Context, inj *injection) error {
		executed, err := inj.primary.ExecutedGTIDs(ctx)
		if err != nil {
			return err
		}
		if err := inj.replica.WaitReceived(ctx, executed); err != nil {
			return err
		}

		path, position, err := inj.applierRelayPosition(ctx)
		if err != nil {
			return err
		}
		return errors.Join(inj.replica.ExecSQL(ctx, "FLUSH RELAY LOGS"), damage(path, position))
	}

	return sequence(
		onReplica("STOP REPLICA SQL_THREAD"),
		onPrimary("INSERT INTO lab.faults (note) VALUES ('relayed')"),
		damageOnceReceived,
		onReplica("START REPLICA SQL_THREAD"),
	)
}

// deleteRelayIndex stops the replica's mysqld, deletes its relay log index and starts it again.
func deleteRelayIndex(ctx context.Context, inj *injection) error {
	relayLog, _, err := inj.applierRelayPosition(ctx)
	if err != nil {
		return err
	}

	if err := inj.replica.StopServer(ctx); err != nil {
		return err
	}
	if err := os.Remove(strings.TrimSuffix(relayLog, filepath.Ext(relayLog)) + ".index"); err != nil {
		return fmt.Errorf("remove the relay log index: %w", err)
	}
	return inj.replica.StartServer(ctx)
}
