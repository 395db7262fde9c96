package mysql

import (
	"context"
	"fmt"
	"slices"

	"resilver/watchdog/mysql/rowlog"
)

const (
	// encryptionHeaderBytes is what an encrypted log of MySQL's has before its first position.
	encryptionHeaderBytes = 512
	// errnoNoEventAtPosition is the answer to SHOW BINLOG EVENTS from a position at which none begins.
	errnoNoEventAtPosition = 1220
)

// BinlogClosedCleanly is rowlog.ClosedCleanly for an encrypted binary log of MySQL's, by its name. The server is
// asked for an event at the few positions at which one that closes a log can begin, because
// reading up to there may take minutes. A log to which it has no key is an error.
func (s *Server) BinlogClosedCleanly(ctx context.Context, log string) (bool, error) {
	return inSession(ctx, s, func(ss *session) (bool, error) {
		const what = "read the end of a binary log"
		logs, err := ss.query(ctx, "list binary logs", "SHOW BINARY LOGS")
		if err != nil {
			return false, err
		}
		i := slices.IndexFunc(logs, func(r *row) bool { return r.text("Log_name") == log })
		if i < 0 {
			return false, fmt.Errorf("%s: the server has no %s", what, log)
		}
		end := logs[i].int("File_size") - encryptionHeaderBytes
		if err := logs.err(); err != nil {
			return false, err
		}
		if _, err := ss.query(ctx, what, "SHOW BINLOG EVENTS IN ? LIMIT 1", log); err != nil {
			return false, err
		}
		for _, length := range slices.Concat(rowlog.FinalEventLengths(log, true), rowlog.FinalEventLengths(log, false)) {
			events, err := ss.query(ctx, what, "SHOW BINLOG EVENTS IN ? FROM ? LIMIT 1", log, end-length)
			if err != nil && errno(err) != errnoNoEventAtPosition {
				return false, err
			}
			for _, e := range events {
				if kind := e.text("Event_type"); (kind == "Stop" || kind == "Rotate") && e.unsigned("End_log_pos") == uint64(uint32(end)) { //nolint:gosec // servers write no more of it either
					return true, e.err()
				}
			}
		}
		return false, nil
	})
}
