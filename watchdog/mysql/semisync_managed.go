package mysql

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"strconv"
	"strings"

	"resilver/watchdog/state"
)

// This file has the statements of managed semi-sync. They use only SET GLOBAL, so a restarted server has both sides
// off. Package healing/topology/semisync decides when each is safe.

// errNoSemiSyncPlugin means that a side of semi-sync cannot be enabled.
var errNoSemiSyncPlugin = errors.New("a semi-sync plugin is not loaded: run `resilver doctor`")

// SemiSyncWaitCount returns how many replicas must acknowledge each commit on this primary. It returns 0 if no
// acknowledgement is guaranteed: semi-sync is off, has timed out, or has other settings than
// [state.ManagedSourceSettings].
//
// It fails on a read-only server. A restart or fencing may have turned semi-sync off there, so 0 would wrongly suggest
// that earlier commits were not acknowledged.
func (s *Server) SemiSyncWaitCount(ctx context.Context) (int, error) {
	return inSession(ctx, s, func(ss *session) (int, error) {
		variables, err := ss.readSemiSyncVariables(ctx)
		if err != nil {
			return 0, err
		}
		acks, err := ss.ackState(ctx)
		if err != nil {
			return 0, err
		}
		if err := ss.requireWritable(ctx); err != nil || !acks.active {
			return 0, err
		}

		count, _ := strconv.Atoi(variables[sourceSide+"wait_for_replica_count"].Value) // MariaDB has no such variable
		count = max(count, 1)
		for name, want := range state.ManagedSourceSettings(count) {
			if variable, exists := variables[sourceSide+name]; exists && variable.Value != want {
				return 0, nil
			}
		}
		return count, nil
	})
}

// requireWritable returns an error if the server is read-only.
func (ss *session) requireWritable(ctx context.Context) error {
	access, err := ss.version.accessVariables(ctx, ss)
	if err == nil && access.ReadOnly {
		return errors.New("mysqld is read-only")
	}
	return err
}

// SetSemiSyncSource makes a primary's commits wait for acknowledgements from the given number of replicas. A count of 0
// turns semi-sync off. If the count is lowered, waiting commits may complete, and their clients then receive an OK.
//
// It always turns rpl_semi_sync_replica_enabled off, so that this server sends no acknowledgements when it next becomes
// a replica.
func (s *Server) SetSemiSyncSource(ctx context.Context, count int) error {
	return s.withSession(ctx, func(ss *session) error {
		variables, err := ss.readSemiSyncVariables(ctx)
		if err != nil {
			return err
		}
		if err := variables.setEnabled(ctx, ss, replicaSide, false); err != nil {
			return err
		}

		for name, value := range state.ManagedSourceSettings(count) {
			if _, err := variables.set(ctx, ss, sourceSide+name, value); err != nil {
				return err
			}
		}
		if err := variables.setEnabled(ctx, ss, sourceSide, count > 0); err != nil || count == 0 {
			return err
		}
		return ss.resumeIfTimedOut(ctx, variables[sourceSide+"enabled"].Name)
	})
}

// resumeIfTimedOut turns semi-sync off and on again if it has timed out, so that commits wait for replicas again.
// Semi-sync can time out if an operator had set a short timeout. The server itself would resume it only when a replica
// has caught up. enabledVariable is the server's name for rpl_semi_sync_source_enabled.
func (ss *session) resumeIfTimedOut(ctx context.Context, enabledVariable string) error {
	if acks, err := ss.ackState(ctx); err != nil || acks.active {
		return err
	}
	return errors.Join(ss.setGlobal(ctx, Setting{enabledVariable, "OFF"}), ss.setGlobal(ctx, Setting{enabledVariable, "ON"}))
}

// SetSemiSyncReplica turns rpl_semi_sync_replica_enabled on or off, which takes effect when the I/O thread next starts.
// On a read-only server it also turns the source side of semi-sync off, because the SQL thread would otherwise wait for
// acknowledgements.
func (s *Server) SetSemiSyncReplica(ctx context.Context, on bool) error {
	return s.withSession(ctx, func(ss *session) error {
		variables, err := ss.readSemiSyncVariables(ctx)
		if err != nil {
			return err
		}
		access, err := ss.version.accessVariables(ctx, ss)
		if err != nil {
			return err
		}

		if access.ReadOnly {
			if err := variables.setEnabled(ctx, ss, sourceSide, false); err != nil {
				return err
			}
		}
		return variables.setEnabled(ctx, ss, replicaSide, on)
	})
}

// setEnabled sets rpl_semi_sync_source_enabled or rpl_semi_sync_replica_enabled. The parameter side is the variable's
// prefix, either sourceSide or replicaSide. Turning the variable on fails if its plugin is not loaded.
func (v semiSyncVariables) setEnabled(ctx context.Context, ss *session, side string, on bool) error {
	value := "OFF"
	if on {
		value = "ON"
		if _, loaded := v[side+"enabled"]; !loaded {
			return errNoSemiSyncPlugin
		}
	}

	_, err := v.set(ctx, ss, side+"enabled", value)
	return err
}

// LoggedPosition returns the GTID position of everything in the binary log. Unlike [Server.Position], it includes
// commits that are logged but have not finished.
func (s *Server) LoggedPosition(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) {
		if ss.version.flavor == flavorMariaDB {
			return ss.position(ctx)
		}

		// A finishing commit moves from gtid_owned to gtid_executed, so they are read in that order.
		owned, err := ss.gtidOwned(ctx)
		if err == nil && owned != "" {
			owned, err = ss.withoutIdleOwners(ctx, owned)
		}
		if err != nil {
			return "", err
		}
		return ss.queryScalar(ctx, "read the logged GTIDs",
			"SELECT GTID_SUBTRACT(CONCAT_WS(',', @@GLOBAL.gtid_executed, ?), '') AS answer", ownerThread.ReplaceAllString(owned, ""))
	})
}

// ownedGTID is one entry of gtid_owned, with its session.
var ownedGTID = regexp.MustCompile(`:\d+#\d+`)

// withoutIdleOwners takes a value of gtid_owned, and returns it without the GTIDs of idle sessions. Such a session has
// reserved its GTID with gtid_next, and may never commit it.
func (ss *session) withoutIdleOwners(ctx context.Context, owned string) (string, error) {
	rows, err := ss.query(ctx, "list sessions", "SELECT ID AS id FROM "+ss.version.syntax().processListTable+" WHERE COMMAND = 'Sleep'")
	idle := map[string]bool{}
	for _, r := range rows {
		idle[r.text("id")] = true
	}

	rest := ownedGTID.ReplaceAllStringFunc(owned, func(entry string) string {
		if _, session, _ := strings.Cut(entry, "#"); idle[session] {
			return ""
		}
		return entry
	})
	return rest, errors.Join(err, rows.err())
}

// errnoNoSuchQuery is MariaDB's ER_NO_SUCH_QUERY: the statement to kill has already ended.
const errnoNoSuchQuery = 1957

// releaseStatement is written to the binary log, and changes no data.
const releaseStatement = "FLUSH ERROR LOGS"

// ReleaseCommits unblocks commits that wait for a semi-sync acknowledgement that will never come. That happens if the
// replicas reconnect after receiving a commit and before acknowledging it. The callback confirm must return nil only if
// enough replicas have received everything in this server's binary log (see [Server.LoggedPosition]).
//
// On MySQL it logs one statement without effect, whose acknowledgement covers all earlier commits. On MariaDB a further
// commit may not get through, so it interrupts the waiting statements instead. It kills them by query id rather than by
// session, so that it cannot release a session's next commit, which confirm has not covered.
func (s *Server) ReleaseCommits(ctx context.Context, confirm func(context.Context) error) error {
	return s.withSession(ctx, func(ss *session) error {
		if ss.version.flavor == flavorMariaDB {
			return ss.interruptAckWaits(ctx, confirm)
		}

		if err := errors.Join(confirm(ctx), ss.requireWritable(ctx)); err != nil {
			return err
		}

		// An earlier releaseStatement may still be waiting for a rotation of the binary log. It then cannot be killed,
		// and a second one would only use up a connection.
		earlier, err := ss.query(ctx, "list sessions", "SELECT ID FROM "+ss.version.syntax().processListTable+" WHERE INFO = ?", releaseStatement)
		if err != nil || len(earlier) > 0 {
			return cmp.Or(err, ErrCommitsWait)
		}

		defer ss.disconnect() // no other statement may inherit sql_log_bin
		return ss.run(ctx, emptyTransactionTimeout,
			statement{what: "enable the binary log", text: "SET SESSION sql_log_bin = 1"},
			statement{what: "release waiting commits", text: releaseStatement})
	})
}

// interruptAckWaits kills the MariaDB statements that are waiting for a semi-sync acknowledgement, which lets their
// commits finish. It lists the statements, then calls confirm, and kills them only if that returns nil. confirm must
// check that enough replicas have received those commits.
func (ss *session) interruptAckWaits(ctx context.Context, confirm func(context.Context) error) error {
	waiting, err := ss.query(ctx, "look for waiting commits",
		"SELECT QUERY_ID AS id FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for semi-sync ACK%'")
	if err != nil || len(waiting) == 0 {
		return err
	}
	if err := confirm(ctx); err != nil {
		return err
	}

	for _, r := range waiting {
		err := ss.exec(ctx, changeTimeout, "release a waiting commit", "KILL QUERY ID ?", r.unsigned("id"))
		if err != nil && errno(err) != errnoNoSuchQuery {
			return err
		}
	}
	return waiting.err()
}
