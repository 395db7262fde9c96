package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// emptyTransactionTimeout bounds each statement of InjectEmptyTransactions. An empty transaction does not wait for the global
// read lock, but it does for a stalled disk, or for an applier that owns the same GTID.
const emptyTransactionTimeout = 2 * time.Second

// ErrNoSemiSyncReplica means that a commit would wait for a semi-sync acknowledgement.
var ErrNoSemiSyncReplica = errors.New("a commit would wait for a semi-sync acknowledgement")

// InjectEmptyTransactions commits an empty transaction under each GTID of the set that the server lacks, so that
// it never requests or applies the original. The caller must know that the originals change no data.
// It works under super_read_only, and does nothing on MariaDB.
func (s *Server) InjectEmptyTransactions(ctx context.Context, set string) error {
	if stripWhitespace(set) == "" {
		return nil
	}
	return s.withSession(ctx, func(ss *session) error {
		if ss.version.flavor != flavorMySQL {
			return nil
		}
		missing, err := ss.notExecuted(ctx, set)
		if err != nil || missing == "" {
			return err
		}
		if err := ss.preventSemiSyncWait(ctx); err != nil {
			return err
		}

		defer ss.disconnect() // no other statement may inherit sql_log_bin or gtid_next
		if err := ss.exec(ctx, emptyTransactionTimeout, "enable the binary log", "SET SESSION sql_log_bin = 1"); err != nil {
			return err
		}
		return eachGTID(missing, func(gtid string) error { return ss.commitEmpty(ctx, gtid) })
	})
}

// notExecuted returns the part of a MySQL GTID set that the server lacks.
func (ss *session) notExecuted(ctx context.Context, set string) (string, error) {
	executed, err := ss.version.executedGTIDs(ctx, ss)
	if err != nil {
		return "", err
	}
	if err := ss.version.validateGTIDSet(stripWhitespace(set)); err != nil {
		return "", wrapError("cover GTIDs", err)
	}
	return gtidset.Subtract(set, executed)
}

// preventSemiSyncWait makes sure that a commit on this MySQL server will not wait for a semi-sync acknowledgement. Such
// a commit cannot be killed, and would occupy one of the sidecar's sessions. If semi-sync is active with too few
// replicas, it returns ErrNoSemiSyncReplica on a writable server. On a read-only server, such as a former primary, it
// turns the source side of semi-sync off instead, because that server's applier would wait in the same way.
func (ss *session) preventSemiSyncWait(ctx context.Context) error {
	var obs state.Observation
	if err := (mySQL{}).observeStatus(ctx, ss, &obs); err != nil {
		return err
	}
	if semi := obs.SemiSync; semi.On && !semi.FellBackToAsync && semi.Clients < max(semi.RequiredAcks, 1) {
		if ss.requireReadOnly(ctx) != nil { // writable, or read_only could not be read
			return fmt.Errorf("cover GTIDs: %w", ErrNoSemiSyncReplica)
		}
		return ss.setGlobal(ctx, Setting{semi.SourceVariable, "OFF"})
	}
	return nil
}

// commitEmpty commits an empty transaction with the given GTID, and leaves gtid_next set in the session.
func (ss *session) commitEmpty(ctx context.Context, gtid string) error {
	what := "commit an empty transaction as " + gtid
	return ss.run(ctx, emptyTransactionTimeout,
		statement{what, "SET SESSION gtid_next = ?", []any{gtid}},
		statement{what: what, text: "BEGIN"},
		statement{what: what, text: "COMMIT"})
}

// eachGTID visits every GTID of a MySQL set until visit fails.
func eachGTID(set string, visit func(gtid string) error) error {
	intervals, err := gtidset.ParseIntervals(set)
	if err != nil {
		return err
	}

	for _, interval := range intervals {
		for n := interval.First; n <= interval.Last; n++ {
			if err := visit(interval.GTID(n)); err != nil {
				return err
			}
		}
	}
	return nil
}
