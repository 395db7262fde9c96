package mysql

import (
	"context"
	"fmt"
	"slices"

	"resilver/watchdog/mysql/rowlog"
)

// errnoNoEventAtPosition is the error of SHOW BINLOG EVENTS from a position at which no event begins.
const errnoNoEventAtPosition = 1220

// BinlogClosedCleanly reports whether an encrypted MySQL binary log ends with a Stop or Rotate event. It asks the
// server, because [rowlog.ClosedCleanly] cannot decrypt the file. Reading the whole log may take minutes, so it only
// tries the few positions at which such a final event can begin. It fails if the server lacks the log's key.
func (s *Server) BinlogClosedCleanly(ctx context.Context, logName string) (bool, error) {
	return inSession(ctx, s, func(ss *session) (bool, error) {
		const what = "read the end of a binary log"
		logs, err := ss.query(ctx, "list binary logs", "SHOW BINARY LOGS")
		if err != nil {
			return false, err
		}
		i := slices.IndexFunc(logs, func(r *row) bool { return r.text("Log_name") == logName })
		if i < 0 {
			return false, fmt.Errorf("%s: the server has no %s", what, logName)
		}
		end := logs[i].int("File_size") - rowlog.EncryptionHeaderSize
		if err := logs.err(); err != nil {
			return false, err
		}

		// Check that the server can decrypt the log at all.
		if _, err := ss.query(ctx, what, "SHOW BINLOG EVENTS IN ? LIMIT 1", logName); err != nil {
			return false, err
		}

		lengths := slices.Concat(rowlog.FinalEventLengths(logName, true), rowlog.FinalEventLengths(logName, false))
		for _, length := range lengths {
			events, err := ss.query(ctx, what, "SHOW BINLOG EVENTS IN ? FROM ? LIMIT 1", logName, end-length)
			if err != nil && errno(err) != errnoNoEventAtPosition {
				return false, err
			}
			for _, event := range events {
				if isClosingEvent(event, end) {
					return true, event.err()
				}
			}
		}
		return false, nil
	})
}

// isClosingEvent reports whether a row of SHOW BINLOG EVENTS is a Stop or Rotate event that ends at logEnd.
func isClosingEvent(event *row, logEnd int) bool {
	kind := event.text("Event_type")
	if kind != "Stop" && kind != "Rotate" {
		return false
	}
	return event.unsigned("End_log_pos") == uint64(uint32(logEnd)) //nolint:gosec // servers also log only the low 32 bits
}
