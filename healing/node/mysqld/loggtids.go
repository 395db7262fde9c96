package mysqld

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
)

// ReadLogsTimeout limits the time for reading the logs of a server that is down. By default, one log file has at most 1 GiB.
const ReadLogsTimeout = 2 * time.Minute

// GTIDsFromLogs returns two GTID sets of a server that is down: what it has executed, and what it has executed or
// received. It starts from the last known sets, and adds what the binary logs and relay logs contain.
//
// If the server does not log all transactions, it must have been continuously read-only, which rules out local
// writes. Otherwise GTIDsFromLogs returns an error.
func (m *Instance) GTIDsFromLogs(ctx context.Context, last *LastSeen) (executed, executedOrReceived string, err error) {
	if last.Wiped {
		return "", "", nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, ReadLogsTimeout, fmt.Errorf("timed out after %s", ReadLogsTimeout))
	defer cancel()

	obs := last.Observation
	if obs.LogBin {
		binaryLogs := binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false)
		if obs.Executed, err = addLoggedGTIDs(ctx, obs.Executed, binaryLogs, obs.Flavor); err != nil {
			return "", "", fmt.Errorf("read the transactions executed since mysqld was last seen: %w", err)
		}
	}
	logsEverything := obs.LogBin && obs.LogUpdates
	if !logsEverything && !last.wasContinuouslyReadOnly() {
		return "", "", errors.New("cannot determine what mysqld executed since it was last seen: it does not write all transactions to a binary log, and was not observed to be continuously read-only")
	}

	if executedOrReceived, err = obs.ExecutedAndReceived(); err != nil {
		return "", "", err
	}
	channels, err := binlog.Channels(binlog.LogsOf(last.Datadir, last.Paths, "relay_log", true))
	if err != nil {
		return "", "", fmt.Errorf("read the received transactions: %w", err)
	}
	if len(channels) == 0 {
		return "", "", errors.New("read the received transactions: the relay logs are missing")
	}
	for _, relayLogs := range channels {
		if executedOrReceived, err = addLoggedGTIDs(ctx, executedOrReceived, relayLogs, obs.Flavor); err != nil {
			return "", "", fmt.Errorf("read the received transactions: %w", err)
		}
	}

	return obs.Executed, executedOrReceived, nil
}

// addLoggedGTIDs returns the union of a GTID set and the GTIDs in logs.
func addLoggedGTIDs(ctx context.Context, set string, logs binlog.Logs, flavor string) (string, error) {
	logged, err := logs.GTIDs(ctx, flavor)
	if errors.Is(err, rowlog.ErrEncrypted) {
		return "", fmt.Errorf("%w, and only a running mysqld can decrypt it: start mysqld, or if it cannot start, move its datadir and binary logs aside, initialise an empty server, and run `resilver install` and `resilver rebuild --provision`", err)
	}
	if err != nil {
		return "", err
	}
	return gtidset.Union(set, logged)
}
