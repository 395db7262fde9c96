package mysql

import (
	"context"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
)

// SkippedPosition detects a MariaDB replica that has skipped transactions: its gtid_slave_pos includes them, but its
// binary log does not. The result has the value that gtid_slave_pos should have. It is zero if nothing was skipped. It
// is also zero if binlog_do_db or binlog_ignore_db is set, because the log is then incomplete anyway.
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

// findSkippedPosition detects whether MariaDB's gtid_slave_pos includes transactions that its binary log
// (gtid_binlog_state) lacks. If so, the result has gtid_slave_pos lowered to the last logged transactions. Otherwise it
// is zero. An entry whose domain and server_id do not occur in the log is left as it is, because that is normal after
// restoring a backup. The parameter strict is the value of gtid_strict_mode.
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

// logIsAhead reports whether MariaDB's binary log, whose GTIDs are in the set logged, is ahead of a GTID position in
// any domain. A domain that the position lacks counts too. With gtid_strict_mode, setting gtid_slave_pos to such a
// position can fail with error 1947 or 1948.
func logIsAhead(logged, position gtidset.Set) bool {
	for _, gtid := range logged.MariaDB() {
		if reached, _ := position.LastInDomain(gtid.Domain); reached < gtid.Sequence {
			return true
		}
	}
	return false
}
