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

// Resume makes a replica replicate again whatever its fault was, without a new
// copy: with the lab's settings, relay logs fetched anew, and past what it cannot
// apply. Its rows may differ from the primary's afterwards, and its own binary
// logs begin anew. It is the command `resilver-lab repair`.
func (c *Cluster) Resume(ctx context.Context, n *Node) error {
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
	i := c.newInjection(primary, n)
	if err := errors.Join(i.restoreBinaryLogs(ctx), primary.SQL(ctx, "SET GLOBAL max_connections=DEFAULT")); err != nil {
		return fmt.Errorf("repair %s: %w", n.Name, err)
	}
	for skip := skipNone; ; {
		if err := i.reattach(ctx, skip); err != nil {
			return fmt.Errorf("repair %s: %w", n.Name, err)
		}
		if skip, err = i.nextSkip(ctx); err != nil || skip == skipNone {
			return err
		}
	}
}

// restoreBinaryLogs returns the logs that a fault has spoiled.
func (i *injection) restoreBinaryLogs(ctx context.Context) error {
	base, err := i.primary.Value(ctx, "SELECT @@global.log_bin_basename")
	if err != nil {
		return err
	}
	kept, err := filepath.Glob(base + ".*" + logBackupSuffix)
	if err != nil {
		return err
	}
	for _, path := range kept {
		if err := os.Rename(path, strings.TrimSuffix(path, logBackupSuffix)); err != nil {
			return fmt.Errorf("restore a binary log: %w", err)
		}
	}
	return nil
}

// reattach has the replica follow the primary from where it is, past what it cannot
// apply.
func (i *injection) reattach(ctx context.Context, skip skipCount) error {
	// The tables of positions must be there before a thread is told anything.
	err := i.replica.Alone(ctx, append(i.engine.resetSettings, fmt.Sprintf("SET GLOBAL server_id=%d", i.replica.index), "SET GLOBAL innodb_lock_wait_timeout=DEFAULT",
		"SET GLOBAL "+i.engine.replicaVarPrefix+"transaction_retries=DEFAULT", "SET GLOBAL "+i.engine.replicaVarPrefix+"max_allowed_packet=DEFAULT")...)
	if err != nil {
		return err
	}
	if skip == skipAll { // MariaDB sends a log's word of lost events to whoever reads on in that log
		if err := i.primary.SQL(ctx, "FLUSH BINARY LOGS"); err != nil {
			return err
		}
	}
	// An applier that has half a transaction waits a minute for the rest before
	// it stops, but not if it is killed.
	if applier, err := i.replica.Value(ctx, i.engine.applierIDQuery); err != nil {
		return err
	} else if applier != "" {
		_ = i.replica.SQL(ctx, "KILL "+applier) // it may have ended
	}
	if err := i.replica.SQL(ctx, "STOP REPLICA"); err != nil {
		return err
	}
	setPosition, err := i.engine.setPositionStatement(ctx, i.primary, i.replica, skip)
	if err != nil {
		return err
	}
	version, err := i.replica.Version(ctx)
	if err != nil {
		return err
	}
	if err := i.replica.SQL(ctx, append(slices.Clone(i.engine.forgetSource), seriestest.ResetLogs(i.engine.name, version), setPosition)...); err != nil {
		return err
	}
	return i.replica.Attach(ctx, i.primary)
}

// nextSkip waits until the replica has what the primary writes now, or says what it
// must go past.
func (i *injection) nextSkip(ctx context.Context) (skip skipCount, err error) {
	if err := i.primary.SQL(ctx, "INSERT INTO lab.faults (note) VALUES ('repaired')"); err != nil {
		return skipNone, err
	}
	want, err := i.primary.Executed(ctx)
	if err != nil {
		return skipNone, err
	}
	err = WaitFor(ctx, resumeTimeout, i.replica.Name+" to catch up", func(ctx context.Context) (bool, string) {
		status, err := i.replica.Replica(ctx)
		if err != nil {
			return false, err.Error()
		}
		skip = skipNone
		switch {
		case status["Replica_SQL_Running"] == "No" && status["Last_SQL_Errno"] == "1590":
			skip = skipAll
		case status["Replica_SQL_Running"] == "No" && status["Last_SQL_Error"] != "": // MariaDB has errors without a number
			skip = skipOne
		case status["Replica_IO_Running"] == "No" && status["Last_IO_Errno"] == i.engine.purgedErrno:
			skip = skipAll
		}
		if skip != skipNone {
			return true, ""
		}
		runs, _ := i.replica.Replicating(ctx)
		has, seen := i.replica.hasExecuted(ctx, want)
		return runs && has, seen
	})
	return skip, err
}

// mysqlSetPositionStatement takes for the replica's history what the primary has of it too,
// and what the primary has purged.
func mysqlSetPositionStatement(ctx context.Context, primary, n *Node, skip skipCount) (string, error) {
	all, err := primary.Executed(ctx)
	if err != nil {
		return "", err
	}
	purged, err := primary.Value(ctx, "SELECT @@global.gtid_purged")
	if err != nil {
		return "", err
	}
	lacks, err := n.Value(ctx, "SELECT GTID_SUBTRACT(?, CONCAT(@@global.gtid_executed, ',', ?))", all, purged)
	if err != nil {
		return "", err
	}
	switch skip {
	case skipAll:
		lacks = ""
	case skipOne:
		if lacks, err = n.Value(ctx, "SELECT GTID_SUBTRACT(?, ?)", lacks, firstGTID(lacks)); err != nil {
			return "", err
		}
	}
	keep, err := n.Value(ctx, "SELECT GTID_SUBTRACT(?, ?)", all, lacks)
	return "SET GLOBAL gtid_purged='" + keep + "'", err
}

// firstGTID is the first transaction of a set. Replicas commit in their source's
// order, so that it is the one at which they stand.
func firstGTID(set string) string {
	uuid, numbers, _ := strings.Cut(set, ":")
	return uuid + ":" + strings.FieldsFunc(numbers+",", func(r rune) bool { return strings.ContainsRune("-:,", r) })[0]
}

// mariadbSetPositionStatement takes for the replica's position the one that it has, or the
// primary's where that is behind it.
func mariadbSetPositionStatement(ctx context.Context, primary, n *Node, skip skipCount) (string, error) {
	keep, err := n.Value(ctx, "SELECT @@global.gtid_slave_pos")
	if err != nil {
		return "", err
	}
	all, err := primary.Executed(ctx)
	if err != nil {
		return "", err
	}
	beyond, err := mariadbMissingGTIDs(keep, all)
	if err != nil {
		return "", err
	}
	switch {
	case skip == skipAll, beyond != "":
		keep = all
	case skip == skipOne:
		applied, err := parseMariaDBPosition(keep)
		if err != nil {
			return "", err
		}
		keep = fmt.Sprintf("0-%d-%d", primary.index, applied["0"]+1)
	}
	return "SET GLOBAL gtid_slave_pos='" + keep + "'", nil
}
