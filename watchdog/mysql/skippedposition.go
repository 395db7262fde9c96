package mysql

import (
	"context"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
)

// SkippedPosition detects a MariaDB replica whose gtid_slave_pos is ahead of its binary log, and so claims transactions
// that it never applied. It returns the corrected position. The result is zero if gtid_slave_pos is not ahead, or if
// the log is filtered.
//
// The caller must rule out the other reasons why the binary log can lag behind gtid_slave_pos: a crash, replication
// filters, and log_slave_updates=OFF.
func (s *Server) SkippedPosition(ctx context.Context) (model.SkippedPosition, error) {
	const what = "compare the replication position with the binary log"
	return inSession(ctx, s, func(ss *session) (none model.SkippedPosition, err error) {
		// The applier logs a transaction before it advances the position, so the position is read first.
		position, err := ss.queryScalar(ctx, what, "SELECT @@GLOBAL.gtid_slave_pos AS answer")
		if err != nil {
			return none, err
		}
		logged, err := ss.queryScalar(ctx, what, "SELECT @@GLOBAL.gtid_binlog_state AS answer")
		if err != nil {
			return none, err
		}
		strict, err := ss.queryScalar(ctx, what, "SELECT @@GLOBAL.gtid_strict_mode AS answer")
		if err != nil {
			return none, err
		}

		skipped, err := findSkippedPosition(logged, position, strict == "1")
		if err != nil || skipped == none {
			return none, err
		}

		status, err := ss.queryBinlog(ctx, what, ss.version.binlogStatusQuery())
		if err != nil || len(status) == 0 { // no row without a binary log
			return none, err
		}
		if status[0].text("Binlog_Do_DB") != "" || status[0].text("Binlog_Ignore_DB") != "" {
			return none, nil
		}
		return skipped, status.err()
	})
}

// findSkippedPosition compares gtid_slave_pos with gtid_binlog_state. If gtid_slave_pos is ahead of the binary log, it
// returns the corrected position, and otherwise the zero value. It trusts gtid_slave_pos for a domain and server_id
// that the log lacks, because a replica that was restored from a backup begins that way. strict is gtid_strict_mode.
func findSkippedPosition(binlogState, slavePos string, strict bool) (none model.SkippedPosition, err error) {
	logged, err := parseMariaDBGTIDs(binlogState)
	if err != nil {
		return none, err
	}
	claimed, err := parseMariaDBGTIDs(slavePos)
	if err != nil {
		return none, err
	}

	corrected := claimed.MariaDB()
	for i, gtid := range corrected {
		if last, inLog := logged.LastOf(gtid.Domain, gtid.ServerID); inLog {
			corrected[i].Sequence = min(last, gtid.Sequence)
		}
	}
	position := gtidset.FromMariaDB(corrected)
	if position.Equal(claimed) {
		return none, nil
	}

	return model.SkippedPosition{
		Applied:        logged.Union(position).String(),
		Correct:        position.String(),
		StrictConflict: strict && logIsAhead(logged, position),
	}, nil
}

// logIsAhead reports whether the binary log has a GTID past the position, or in a domain that the position lacks. With
// gtid_strict_mode, setting such a position can fail with error 1947 or 1948.
func logIsAhead(logged, position gtidset.Set) bool {
	for _, gtid := range logged.MariaDB() {
		if reached, _ := position.LastInDomain(gtid.Domain); reached < gtid.Sequence {
			return true
		}
	}
	return false
}
