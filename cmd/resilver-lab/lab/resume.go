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

// skipCount is how many of the primary's transactions a resumed replica goes past.
type skipCount int

const (
	skipNone skipCount = iota
	skipOne
	skipAll
)

// resumeDeadline bounds a repair.
const resumeDeadline = 2 * time.Minute

// Resume makes a replica replicate again whatever its fault was, without a new
// copy: with the lab's settings, relay logs fetched anew, and past what it cannot
// apply. Its rows may differ from the primary's afterwards, and its own binary
// logs begin anew. It is the command `resilver-lab repair`.
func (c *Cluster) Resume(ctx context.Context, n *Node) error {
	ctx, cancel := context.WithTimeoutCause(ctx, resumeDeadline, fmt.Errorf("timed out after %s", resumeDeadline))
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
	i := c.injection(primary, n)
	if err := errors.Join(i.returnLogs(ctx), primary.SQL(ctx, "SET GLOBAL max_connections=DEFAULT")); err != nil {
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

// returnLogs returns the logs that a fault has spoiled.
func (i *injection) returnLogs(ctx context.Context) error {
	base, err := i.primary.Value(ctx, "SELECT @@global.log_bin_basename")
	if err != nil {
		return err
	}
	kept, err := filepath.Glob(base + ".*" + keptSuffix)
	if err != nil {
		return err
	}
	for _, path := range kept {
		if err := os.Rename(path, strings.TrimSuffix(path, keptSuffix)); err != nil {
			return fmt.Errorf("restore a binary log: %w", err)
		}
	}
	return nil
}

// reattach has the replica follow the primary from where it is, past what it cannot
// apply.
func (i *injection) reattach(ctx context.Context, skip skipCount) error {
	// The tables of positions must be there before a thread is told anything.
	err := i.node.Alone(ctx, append(i.engine.resetSettings, fmt.Sprintf("SET GLOBAL server_id=%d", i.node.index), "SET GLOBAL innodb_lock_wait_timeout=DEFAULT",
		"SET GLOBAL "+i.engine.replica+"transaction_retries=DEFAULT", "SET GLOBAL "+i.engine.replica+"max_allowed_packet=DEFAULT")...)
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
	if applier, err := i.node.Value(ctx, i.engine.applierThread); err != nil {
		return err
	} else if applier != "" {
		_ = i.node.SQL(ctx, "KILL "+applier) // it may have ended
	}
	if err := i.node.SQL(ctx, "STOP REPLICA"); err != nil {
		return err
	}
	setPosition, err := i.engine.setPosition(ctx, i.primary, i.node, skip)
	if err != nil {
		return err
	}
	version, err := i.node.Version(ctx)
	if err != nil {
		return err
	}
	if err := i.node.SQL(ctx, append(slices.Clone(i.engine.forgetSource), seriestest.ResetLogs(i.engine.name, version), setPosition)...); err != nil {
		return err
	}
	return i.node.Attach(ctx, i.primary)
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
	err = WaitFor(ctx, resumeDeadline, i.node.Name+" to catch up", func(ctx context.Context) (bool, string) {
		status, err := i.node.Replica(ctx)
		if err != nil {
			return false, err.Error()
		}
		skip = skipNone
		switch {
		case status["Replica_SQL_Running"] == "No" && status["Last_SQL_Errno"] == "1590":
			skip = skipAll
		case status["Replica_SQL_Running"] == "No" && status["Last_SQL_Error"] != "": // MariaDB has errors without a number
			skip = skipOne
		case status["Replica_IO_Running"] == "No" && status["Last_IO_Errno"] == i.engine.purged:
			skip = skipAll
		}
		if skip != skipNone {
			return true, ""
		}
		runs, _ := i.node.Replicating(ctx)
		has, seen := i.node.hasExecuted(ctx, want)
		return runs && has, seen
	})
	return skip, err
}

// mysqlSetPosition takes for the replica's history what the primary has of it too,
// and what the primary has purged.
func mysqlSetPosition(ctx context.Context, primary, n *Node, skip skipCount) (string, error) {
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
		if lacks, err = n.Value(ctx, "SELECT GTID_SUBTRACT(?, ?)", lacks, firstOf(lacks)); err != nil {
			return "", err
		}
	}
	keep, err := n.Value(ctx, "SELECT GTID_SUBTRACT(?, ?)", all, lacks)
	return "SET GLOBAL gtid_purged='" + keep + "'", err
}

// firstOf is the first transaction of a set. Replicas commit in their source's
// order, so that it is the one at which they stand.
func firstOf(set string) string {
	uuid, numbers, _ := strings.Cut(set, ":")
	return uuid + ":" + strings.FieldsFunc(numbers+",", func(r rune) bool { return strings.ContainsRune("-:,", r) })[0]
}

// mariadbSetPosition takes for the replica's position the one that it has, or the
// primary's where that is behind it.
func mariadbSetPosition(ctx context.Context, primary, n *Node, skip skipCount) (string, error) {
	keep, err := n.Value(ctx, "SELECT @@global.gtid_slave_pos")
	if err != nil {
		return "", err
	}
	all, err := primary.Executed(ctx)
	if err != nil {
		return "", err
	}
	beyond, err := positionsMissing(keep, all)
	if err != nil {
		return "", err
	}
	switch {
	case skip == skipAll, beyond != "":
		keep = all
	case skip == skipOne:
		applied, err := positions(keep)
		if err != nil {
			return "", err
		}
		keep = fmt.Sprintf("0-%d-%d", primary.index, applied["0"]+1)
	}
	return "SET GLOBAL gtid_slave_pos='" + keep + "'", nil
}
