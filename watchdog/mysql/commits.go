package mysql

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file finds out whether commits complete, and which ones have. Its statements write nothing, not even a
// temporary table, so that they work while the disk is full or hangs.

// commitStates are the prefixes of the states in which a session commits.
var commitStates = map[string][]string{
	flavorMySQL:   {"waiting for handler commit", "query end", "Waiting for semi-sync ACK"},
	flavorMariaDB: {"Commit", "Query end", "Waiting for someone to free space", "Waiting for semi-sync ACK"},
}

// commitLockStates are those in which it waits for a lock that blocks every commit. MySQL's "Waiting for backup lock" is
// not among them, because that lock blocks only DDL.
var commitLockStates = map[string][]string{
	flavorMySQL:   {"Waiting for commit lock", "Waiting for global read lock"},
	flavorMariaDB: {"Waiting for backup lock"},
}

// WaitingCommits returns how many client sessions are committing now, or are blocked by a lock that stops all writes.
func (s *Server) WaitingCommits(ctx context.Context) (int, error) {
	return s.countSessions(ctx, func(ss *session, p processInfo) bool {
		return ss.isClient(p) && (p.inState(commitStates[ss.version.flavor]) || p.inState(commitLockStates[ss.version.flavor]))
	})
}

// CommitsInProgress returns how many sessions of any kind are committing now. Unlike those that a lock blocks, they may
// have a GTID already.
func (s *Server) CommitsInProgress(ctx context.Context) (int, error) {
	return s.countSessions(ctx, func(ss *session, p processInfo) bool { return p.inState(commitStates[ss.version.flavor]) })
}

func (s *Server) countSessions(ctx context.Context, matches func(*session, processInfo) bool) (int, error) {
	return inSession(ctx, s.urgent(), func(ss *session) (count int, err error) {
		list, err := ss.processList(ctx)
		for _, p := range list {
			if matches(ss, p) {
				count++
			}
		}
		return count, err
	})
}

func (p processInfo) inState(prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(p.state, prefix) })
}

// CommittedPosition returns a GTID position that includes every commit for which a client has received an OK. Unlike
// [Server.Position], it omits the commits that MariaDB has only begun to write. If it cannot read that narrower
// position, it returns the result of Position.
func (s *Server) CommittedPosition(ctx context.Context) (string, error) {
	position, err := inSession(ctx, s.urgent(), func(ss *session) (string, error) { return ss.engineCommittedPosition(ctx) })
	if err != nil {
		s.opts.Logger.Debug("cannot read the position of the completed commits", "error", err)
		return s.Position(ctx)
	}
	return position, nil
}

var errBinlogUnreadable = errors.New("the binary log cannot be read")

// BinlogWriteFailed reports whether a write to the server's binary log has failed for good. MySQL exits after such a
// failure, so the result is true if the server is down. MariaDB keeps running and fails the affected commits. It still
// counts their GTIDs, and reports a log offset beyond the end of the file. The result is therefore also true if the log
// cannot be read up to the reported offset.
func (s *Server) BinlogWriteFailed(ctx context.Context) bool {
	_, err := inSession(ctx, s.urgent(), func(ss *session) (string, error) { return ss.engineCommittedPosition(ctx) })
	return errors.Is(err, errBinlogUnreadable) || errors.Is(err, ErrDown)
}

// engineCommittedPosition returns the GTID position of the last commit that has completed in the storage engine. On
// MySQL that is the server's ordinary position. On MariaDB it is computed from the Binlog_snapshot variables, which
// outside a transaction point to that commit in the binary log. The error is errBinlogUnreadable if MariaDB cannot read
// the log up to there.
func (ss *session) engineCommittedPosition(ctx context.Context) (string, error) {
	if ss.version.flavor != flavorMariaDB {
		return ss.position(ctx)
	}

	const what = "read the position of the last completed commit"
	rows, err := ss.query(ctx, what, "SHOW STATUS LIKE 'Binlog_snapshot_%'")
	if err != nil {
		return "", err
	}
	status := map[string]string{}
	for _, r := range rows {
		status[r.text("Variable_name")] = r.text("Value")
	}
	offset, err := strconv.ParseInt(status["Binlog_snapshot_position"], 10, 64)
	if err != nil {
		return "", fmt.Errorf("%s: %w", what, err)
	}

	r, err := ss.queryBinlogGTIDPos(ctx, what, status["Binlog_snapshot_file"], offset)
	if err != nil {
		return "", err
	}
	if r.isNull("answer") {
		return "", wrapError(what, errBinlogUnreadable)
	}
	return r.gtids("answer"), r.err()
}

// errStillWritable means that a client may still receive an OK for another commit.
var errStillWritable = errors.New("clients may still be able to commit")

// FinalPosition returns a GTID position that includes every commit for which a client has received, or ever will
// receive, an OK. It must be called after [Server.Fence] has tried to set the server read-only. It fails if a client
// might still receive an OK for a later commit.
//
// It can succeed even if Fence has failed, as long as Fence's SET statement still waits for the global read lock. That
// lock request blocks new writers, so FinalPosition only has to disconnect the existing clients. The SET statement
// gives up after 30 s, and the caller must kill mysqld before then.
func (s *Server) FinalPosition(ctx context.Context) (string, error) {
	readOnly, err := inSession(ctx, s.urgent(), func(ss *session) (bool, error) {
		access, err := ss.version.accessVariables(ctx, ss)
		if err != nil || access.ReadOnly {
			return access.ReadOnly, err
		}
		return false, ss.disconnectBehindFence(ctx)
	})
	if err != nil {
		return "", err
	}

	if readOnly {
		return s.Position(ctx)
	}
	return s.CommittedPosition(ctx)
}

// disconnectBehindFence disconnects all clients of a server that is still writable because [Server.Fence] is stuck.
// Fence's SET statement must be waiting for the global read lock, because that lock request blocks new writers. The
// process list is checked for that statement before and after the clients are killed. The error is errStillWritable if
// either check fails, or if a killed client is still connected.
func (ss *session) disconnectBehindFence(ctx context.Context) error {
	isWaitingFence := func(p processInfo) bool {
		return p.user == ss.server.opts.User && p.query == ss.version.syntax().fenceStatement() && p.waitsForLock()
	}

	before, err := ss.processList(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(before, isWaitingFence) {
		return errStillWritable
	}

	killed, err := ss.killClients(ctx)
	if err != nil {
		return err
	}
	after, err := ss.processList(ctx)
	if err != nil {
		return err
	}

	stillConnected := func(p processInfo) bool { return slices.Contains(killed, p.id) && !p.disconnected() }
	if !slices.ContainsFunc(after, isWaitingFence) || slices.ContainsFunc(after, stillConnected) {
		return errStillWritable
	}
	return nil
}

// SourceIsReadOnly logs in at a source over TCP with the given replication settings, and returns the source's read_only
// setting. The account needs no privilege for that.
func SourceIsReadOnly(ctx context.Context, source SourceConfig) (readOnly bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	_, err = logInToSource(ctx, source, false, func(ctx context.Context, q driver.QueryerContext) error {
		rows, err := q.QueryContext(ctx, "SELECT CONCAT(@@GLOBAL.read_only) AS read_only", nil)
		if err != nil {
			return err
		}
		defer func() { _ = rows.Close() }()

		cells := make([]driver.Value, len(rows.Columns()))
		if err := rows.Next(cells); err != nil || len(cells) != 1 {
			return cmp.Or(err, errors.New("unexpected result"))
		}
		value, _ := cells[0].([]byte)
		readOnly = isReadOnly(string(value))
		return nil
	})
	if err != nil {
		return false, fmt.Errorf("read read_only on %s: %w", source.Host, redactPassword(err, source.Password))
	}
	return readOnly, nil
}
