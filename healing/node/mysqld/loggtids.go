package mysqld

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
)

// LogsTimeout is how long reading the logs of a dead server may take: one file has at most
// 1 GiB by default.
const LogsTimeout = 2 * time.Minute

// GTIDsFromLogs is what a dead server has executed, and all that it holds: the sets
// as they were last seen, completed from its logs. What its logs do not tell
// was not written where it was read-only all the time.
func (m *Instance) GTIDsFromLogs(ctx context.Context, last *LastSeen) (executed, held string, err error) {
	if last.Wiped {
		return "", "", nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, LogsTimeout, fmt.Errorf("timed out after %s", LogsTimeout))
	defer cancel()
	seen, o := last.Observation, last.Observation
	executed = seen.Executed
	if o.LogBin {
		since, err := binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false).GTIDs(ctx, o.Flavor)
		if err == nil {
			executed, err = gtidset.Union(executed, since)
		}
		if err != nil {
			return "", "", fmt.Errorf("read the transactions executed since mysqld was last seen: %w", err)
		}
	}
	if all := o.LogBin && o.LogUpdates; !all && !last.wasContinuouslyReadOnly() {
		return "", "", errors.New("cannot determine what mysqld executed since it was last seen: it does not write all transactions to a binary log, and was not observed to be continuously read-only")
	}
	seen.Executed = executed
	if held, err = seen.ExecutedAndReceived(); err != nil {
		return "", "", err
	}
	channels, err := binlog.Channels(binlog.LogsOf(last.Datadir, last.Paths, "relay_log", true))
	if err != nil {
		return "", "", fmt.Errorf("read the received transactions: %w", err)
	}
	if len(channels) == 0 {
		return "", "", errors.New("read the received transactions: the relay logs are missing")
	}
	for _, channel := range channels {
		received, err := channel.GTIDs(ctx, o.Flavor)
		if err == nil {
			held, err = gtidset.Union(held, received)
		}
		if err != nil {
			return "", "", fmt.Errorf("read the received transactions: %w", err)
		}
	}
	return executed, held, nil
}
