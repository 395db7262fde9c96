package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/series/seriestest"
)

// skipCount says how many of the primary's transactions a replica skips when it is repaired.
type skipCount int

const (
	skipNone skipCount = iota
	skipOne
	skipAll
)

// resumeTimeout limits how long the repair of a replica may take.
const resumeTimeout = 2 * time.Minute

// RepairReplica repairs a replica after any fault, without resilver and without a clone. It restores the lab's settings,
// discards the relay logs, and skips the transactions that the replica cannot apply. Afterwards the replica's rows may
// differ from the primary's, and its binary logs have been reset. `resilver-lab repair` calls it.
func (c *Cluster) RepairReplica(ctx context.Context, n *Node) error {
	ctx, cancel := context.WithTimeoutCause(ctx, resumeTimeout, fmt.Errorf("timed out after %s", resumeTimeout))
	defer cancel()

	if err := n.StartServer(ctx); err != nil {
		return err
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return err
	}
	if primary == n {
		return fmt.Errorf("cannot repair %s: it is the primary", n.Name)
	}

	inj := c.newInjection(primary, n)
	if err := errors.Join(inj.restoreBinaryLogs(ctx), primary.ExecSQL(ctx, "SET GLOBAL max_connections=DEFAULT")); err != nil {
		return fmt.Errorf("repair %s: %w", n.Name, err)
	}

	// Restart replication, skipping more each time, until the replica catches up.
	skip := skipNone
	for {
		err := inj.reattach(ctx, skip)
		if isThreadRunning(err) { // a sidecar that reconnects the I/O thread can start it just after the STOP REPLICA
			err = inj.reattach(ctx, skip)
		}
		if err != nil {
			return fmt.Errorf("repair %s: %w", n.Name, err)
		}
		skip, err = inj.nextSkip(ctx)
		if err != nil || skip == skipNone {
			return err
		}
	}
}

// isThreadRunning reports whether the server has refused a statement because a replication thread runs.
func isThreadRunning(err error) bool {
	const mustStopOnMariaDB, mustStopOnMySQL = 1198, 3081
	return hasErrno(err, mustStopOnMariaDB, mustStopOnMySQL)
}

// restoreBinaryLogs puts back the intact copies of the primary's binary logs that a fault has damaged or deleted.
func (inj *injection) restoreBinaryLogs(ctx context.Context) error {
	basename, err := inj.primary.QueryValue(ctx, "SELECT @@global.log_bin_basename")
	if err != nil {
		return err
	}
	backups, err := filepath.Glob(basename + ".*" + logBackupSuffix)
	if err != nil {
		return err
	}

	for _, backup := range backups {
		if err := os.Rename(backup, strings.TrimSuffix(backup, logBackupSuffix)); err != nil {
			return fmt.Errorf("restore a binary log: %w", err)
		}
	}
	return nil
}

// reattach resets the replica's settings and logs, and makes it replicate from the primary again. Replication continues
// at the replica's current position, after skipping the given number of transactions.
func (inj *injection) reattach(ctx context.Context, skip skipCount) error {
	// This comes first, because MariaDB needs mysql.gtid_slave_pos back before any statement about the threads.
	if err := inj.resetReplicaSettings(ctx); err != nil {
		return err
	}
	if skip == skipAll {
		// MariaDB sends a LOST_EVENTS incident to every replica that continues in the binary log that contains it.
		if err := inj.primary.ExecSQL(ctx, "FLUSH BINARY LOGS"); err != nil {
			return err
		}
	}
	if err := inj.forceStopReplication(ctx); err != nil {
		return err
	}

	setPosition, err := inj.engine.setPositionStatement(ctx, inj.primary, inj.replica, skip)
	if err != nil {
		return err
	}
	version, err := inj.replica.Version(ctx)
	if err != nil {
		return err
	}
	statements := append(slices.Clone(inj.engine.forgetSource), seriestest.ResetLogsStatement(inj.engine.name, version), setPosition)
	if err := inj.replica.ExecSQL(ctx, statements...); err != nil {
		return err
	}

	return inj.replica.ReplicateFrom(ctx, inj.primary)
}

// resetReplicaSettings restores every setting that a fault may have changed on the replica.
func (inj *injection) resetReplicaSettings(ctx context.Context) error {
	statements := append(inj.engine.resetSettings,
		fmt.Sprintf("SET GLOBAL server_id=%d", inj.replica.index),
		"SET GLOBAL innodb_lock_wait_timeout=DEFAULT",
		"SET GLOBAL "+inj.engine.replicaVarPrefix+"transaction_retries=DEFAULT",
		"SET GLOBAL "+inj.engine.replicaVarPrefix+"max_allowed_packet=DEFAULT")
	return inj.replica.ExecUnlogged(ctx, statements...)
}

// forceStopReplication kills the applier and then stops both threads. An applier that has only part of a transaction
// would make STOP REPLICA wait a minute for the rest.
func (inj *injection) forceStopReplication(ctx context.Context) error {
	applierID, err := inj.replica.QueryValue(ctx, inj.engine.applierIDQuery)
	if err != nil {
		return err
	}
	if applierID != "" {
		_ = inj.replica.ExecSQL(ctx, "KILL "+applierID) // it may have exited already
	}
	return inj.replica.ExecSQL(ctx, "STOP REPLICA")
}

// nextSkip writes a row on the primary, and waits until the replica has applied it or has stopped with an error. It
// returns skipNone in the first case, and otherwise how much the replica must skip to get past the error.
func (inj *injection) nextSkip(ctx context.Context) (skip skipCount, err error) {
	if err := inj.primary.ExecSQL(ctx, "INSERT INTO lab.faults (note) VALUES ('repaired')"); err != nil {
		return skipNone, err
	}
	want, err := inj.primary.ExecutedGTIDs(ctx)
	if err != nil {
		return skipNone, err
	}

	err = WaitFor(ctx, resumeTimeout, inj.replica.Name+" to catch up", func(ctx context.Context) (bool, string) {
		status, err := inj.replica.ReplicaStatus(ctx)
		if err != nil {
			return false, err.Error()
		}
		skip = inj.engine.requiredSkip(status)
		if skip != skipNone {
			return true, ""
		}

		replicating, _ := inj.replica.IsReplicating(ctx)
		caughtUp, description := inj.replica.hasExecuted(ctx, want)
		return replicating && caughtUp, description
	})
	return skip, err
}

// requiredSkip returns how much a replica must skip to get past the error in its SHOW REPLICA STATUS, if there is one.
func (e *engine) requiredSkip(status map[string]string) skipCount {
	const lostEventsErrno = "1590"
	applierStopped := status["Replica_SQL_Running"] == "No"

	switch {
	case applierStopped && status["Last_SQL_Errno"] == lostEventsErrno:
		return skipAll
	case applierStopped && status["Last_SQL_Error"] != "": // some errors of MariaDB have no number
		return skipOne
	case status["Replica_IO_Running"] == "No" && status["Last_IO_Errno"] == e.purgedErrno:
		return skipAll
	default:
		return skipNone
	}
}

// mysqlSetPositionStatement returns the statement that sets gtid_purged on a replica whose logs are about to be reset.
// The new set has those of the primary's transactions that the replica has executed, that the primary has purged, or
// that are to be skipped.
func mysqlSetPositionStatement(ctx context.Context, primary, replica *Node, skip skipCount) (string, error) {
	primaryExecuted, err := primary.ExecutedGTIDs(ctx)
	if err != nil {
		return "", err
	}
	primaryPurged, err := primary.QueryValue(ctx, "SELECT @@global.gtid_purged")
	if err != nil {
		return "", err
	}
	toApply, err := replica.QueryValue(ctx, "SELECT GTID_SUBTRACT(?, CONCAT(@@global.gtid_executed, ',', ?))",
		primaryExecuted, primaryPurged)
	if err != nil {
		return "", err
	}

	switch skip {
	case skipAll:
		toApply = ""
	case skipOne:
		if toApply, err = replica.QueryValue(ctx, "SELECT GTID_SUBTRACT(?, ?)", toApply, firstGTID(toApply)); err != nil {
			return "", err
		}
	}

	position, err := replica.QueryValue(ctx, "SELECT GTID_SUBTRACT(?, ?)", primaryExecuted, toApply)
	return "SET GLOBAL gtid_purged='" + position + "'", err
}

// firstGTID returns the first transaction of a MySQL GTID set. Replicas commit in their source's order, so the first
// transaction that a replica lacks is the one at which it has stopped.
func firstGTID(set string) string {
	uuid, intervals, _ := strings.Cut(set, ":")
	numbers := strings.FieldsFunc(intervals+",", func(r rune) bool { return strings.ContainsRune("-:,", r) })
	return uuid + ":" + numbers[0]
}

// mariadbSetPositionStatement returns the statement that sets a replica's gtid_slave_pos to its current position plus
// the transactions to skip. A replica that is ahead of the primary gets the primary's position.
func mariadbSetPositionStatement(ctx context.Context, primary, replica *Node, skip skipCount) (string, error) {
	position, err := replica.QueryValue(ctx, "SELECT @@global.gtid_slave_pos")
	if err != nil {
		return "", err
	}
	primaryPosition, err := primary.ExecutedGTIDs(ctx)
	if err != nil {
		return "", err
	}
	aheadOfPrimary, err := mariadbMissingGTIDs(position, primaryPosition)
	if err != nil {
		return "", err
	}

	switch {
	case skip == skipAll, aheadOfPrimary != "":
		position = primaryPosition
	case skip == skipOne:
		sequences, err := parseMariaDBPosition(position)
		if err != nil {
			return "", err
		}
		position = fmt.Sprintf("0-%d-%d", primary.index, sequences["0"]+1)
	}
	return "SET GLOBAL gtid_slave_pos='" + position + "'", nil
}
