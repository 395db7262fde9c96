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

var logFaults = []Fault{
	{"purged", "the primary purges binary logs that the stopped replica still needs", "",
		steps(onReplica("STOP REPLICA"), onPrimary("INSERT INTO lab.faults (note) VALUES ('purged')"), purge, onReplica("START REPLICA"),
			logsLost, shows("Replica_IO_Running", "No"))},
	{"source-log-missing", "a binary log that the stopped replica still needs is taken away from the primary", "", spoilSource(os.Remove)},
	{"source-log-damaged", "a binary log that the stopped replica still needs is overwritten on the primary", "",
		spoilSource(func(path string) error { return overwriteAt(path, 0) })},
}

// logsLost waits until the receiver has been told that its source lacks what it needs.
func logsLost(ctx context.Context, i *injection) error {
	return shows("Last_IO_Errno", i.engine.purged)(ctx, i)
}

// purge lets the primary forget what only this replica still needs: the others
// have received it first, or they would break too.
func purge(ctx context.Context, i *injection) error {
	if _, err := i.closeLog(ctx); err != nil {
		return err
	}
	return i.primary.PurgeLogs(ctx, showDeadline)
}

// WaitReceived waits until a node has received a set of transactions, applied
// or not. A node whose receiver is stopped for good receives nothing and has
// nothing to lose.
func (n *Node) WaitReceived(ctx context.Context, gtids string) error {
	return WaitFor(ctx, showDeadline, n.Name+" to receive "+gtids, func(ctx context.Context) (bool, string) {
		status, err := n.Replica(ctx)
		if err != nil {
			return false, err.Error()
		}
		if status == nil || status["Replica_IO_Running"] == "No" {
			return true, ""
		}
		missing, err := n.cluster.engine.missing(ctx, n, gtids, n.cluster.engine.received(status))
		if err != nil {
			return false, err.Error()
		}
		return missing == "", "it lacks " + missing
	})
}

// overwriteAt writes nonsense at a position of a file.
func overwriteAt(path string, position int64) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("overwrite a log: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	_, err = f.WriteAt([]byte(strings.Repeat("nonsense", 8)), position)
	return err
}

// away ends the names of logs that a fault keeps for Repair.
const away = ".away"

// spoilSource keeps the primary's log that holds the next transaction, and
// spoils a copy in its place.
func spoilSource(spoil func(path string) error) step {
	return steps(onReplica("STOP REPLICA"), onPrimary("FLUSH BINARY LOGS; INSERT INTO lab.faults (note) VALUES ('spoiled')"), func(ctx context.Context, i *injection) error {
		log, err := i.closeLog(ctx)
		if err != nil {
			return err
		}
		base, err := i.primary.Value(ctx, "SELECT @@global.log_bin_basename")
		if err != nil {
			return err
		}
		path := filepath.Join(filepath.Dir(base), log)
		if _, err := output(ctx, "cp", "-a", path, path+away); err != nil {
			return fmt.Errorf("keep a binary log: %w", err)
		}
		if err := errors.Join(spoil(path), i.node.SQL(ctx, "START REPLICA")); err != nil {
			return err
		}
		if i.engine.name == MariaDB && !exists(path) { // it tries again and again, with no error
			return shows("Replica_IO_State", "Waiting to reconnect after a failed master event read")(ctx, i)
		}
		return logsLost(ctx, i)
	})
}

// bringBack returns the logs that a fault has spoiled.
func (i *injection) bringBack(ctx context.Context) error {
	base, err := i.primary.Value(ctx, "SELECT @@global.log_bin_basename")
	if err != nil {
		return err
	}
	kept, err := filepath.Glob(base + ".*" + away)
	if err != nil {
		return err
	}
	for _, path := range kept {
		if err := os.Rename(path, strings.TrimSuffix(path, away)); err != nil {
			return fmt.Errorf("bring back a binary log: %w", err)
		}
	}
	return nil
}

// closeLog has the primary begin a new binary log, and names the one before it,
// which the other replicas have received.
func (i *injection) closeLog(ctx context.Context) (string, error) {
	if err := i.primary.SQL(ctx, "FLUSH BINARY LOGS"); err != nil {
		return "", err
	}
	logs, err := i.primary.Rows(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return "", err
	}
	if len(logs) < 2 {
		return "", errors.New("the primary has but one binary log")
	}
	older, err := i.primary.Executed(ctx) // all that the closed logs hold, and perhaps more
	if err != nil {
		return "", err
	}
	for _, other := range i.cluster.others(i.node) { // the primary itself has no receiver
		if err := other.WaitReceived(ctx, older); err != nil {
			return "", err
		}
	}
	return logs[len(logs)-2]["Log_name"], nil
}

var relayFaults = []Fault{
	{"relay-log-damaged", "a relay log is overwritten where the applier reads on", "", steps(spoilRelay(overwriteAt), applierFails("13121", "1594"))},
	{"relay-log-missing", "the relay log that the applier reads is removed", "",
		steps(spoilRelay(func(path string, _ int64) error { return os.Remove(path) }), applierFails("13117", "1593"))},
	// Such a server does not know its relay logs: neither thread runs, and none has an error.
	{"relay-index-missing", "the list of relay logs is removed while the replica's server is stopped", "", steps(relayIndex, shows("Replica_IO_Running", "No"))},
}

// relayLog is where the applier reads on.
func (i *injection) relayLog(ctx context.Context) (path string, position int64, err error) {
	status, err := i.node.Replica(ctx)
	if err != nil {
		return "", 0, err
	}
	position, err = strconv.ParseInt(status["Relay_Log_Pos"], 10, 64)
	if err != nil {
		return "", 0, fmt.Errorf("read the position in the relay log: %w", err)
	}
	dir := i.node.Datadir
	if i.node.Layout() == LayoutSplit {
		dir = i.node.LogDir()
	}
	return filepath.Join(dir, status["Relay_Log_File"]), position, nil
}

// spoilRelay spoils what the stopped applier has yet to read.
func spoilRelay(spoil func(path string, position int64) error) step {
	return steps(onReplica("STOP REPLICA SQL_THREAD"), onPrimary("INSERT INTO lab.faults (note) VALUES ('relayed')"), func(ctx context.Context, i *injection) error {
		want, err := i.primary.Executed(ctx)
		if err != nil {
			return err
		}
		if err := i.node.WaitReceived(ctx, want); err != nil {
			return err
		}
		path, position, err := i.relayLog(ctx)
		if err != nil {
			return err
		}
		return errors.Join(i.node.SQL(ctx, "FLUSH RELAY LOGS"), spoil(path, position))
	}, onReplica("START REPLICA SQL_THREAD"))
}

func relayIndex(ctx context.Context, i *injection) error {
	path, _, err := i.relayLog(ctx)
	if err != nil {
		return err
	}
	if err := i.node.StopServer(ctx); err != nil {
		return err
	}
	if err := os.Remove(strings.TrimSuffix(path, filepath.Ext(path)) + ".index"); err != nil {
		return fmt.Errorf("remove the list of relay logs: %w", err)
	}
	return i.node.StartServer(ctx)
}
