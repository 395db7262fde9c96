package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// positionPollInterval is the longest pause between checks of a replica that is catching up to a position. The pauses
// start shorter, because a single transaction takes only a few milliseconds.
const positionPollInterval = 50 * time.Millisecond

// ConfigureSource configures the replication source of a temporary mysqld. It does not start replication.
func (s *Server) ConfigureSource(ctx context.Context, source SourceConfig) error {
	_, err := inSandboxSession(ctx, s, "replicate to a position", func(ss *session) (struct{}, error) {
		return struct{}{}, ss.configureSource(ctx, source)
	})
	return err
}

// ReplicateUntil makes a temporary mysqld replicate exactly up to a GTID position of its source, and returns once it has
// stopped there. The position must include what the server has already executed.
//
// It returns ErrStalled after stallTimeout without progress. Time in which the server does not respond counts towards
// that timeout, but is otherwise no error. A failure of the applier is returned as an *ApplierError.
func (s *Server) ReplicateUntil(ctx context.Context, channel, position string, stallTimeout time.Duration) error {
	c := catchUp{server: s, channel: channel, position: position}
	return c.run(ctx, stallTimeout)
}

// ApplyUntil makes a replica apply transactions exactly up to a GTID position. It is for a node's regular mysqld, not a
// temporary one. It stops the applier first, and otherwise works like [Server.ReplicateUntil]. Afterwards the applier
// is stopped at the position or, if the result is ErrWrongPosition, somewhere else.
func (s *Server) ApplyUntil(ctx context.Context, channel, position string, stallTimeout time.Duration) error {
	c := catchUp{server: s, channel: channel, position: position, live: true}
	return c.run(ctx, stallTimeout)
}

// run makes the server replicate up to the GTID position c.position, and polls until it has stopped there. It returns
// an error if replication fails, or makes no progress for stallTimeout.
func (c *catchUp) run(ctx context.Context, stallTimeout time.Duration) error {
	defer c.releaseSession()

	lastProgress := ""
	lastProgressAt := time.Now()
	pause := positionPollInterval / 25
	for {
		arrived, progress, err := c.poll(ctx)
		switch {
		case errors.Is(err, ErrStatementTimeout), errors.Is(err, ErrDown):
			c.releaseSession()
			if c.live && errors.Is(err, ErrDown) {
				c.started = false // a restarted server has forgotten where to stop
			}
			progress = err.Error()
		case c.live && errors.Is(err, ErrWrongPosition):
			// Stop replication now. The UNTIL condition could otherwise stop it unexpectedly later.
			return errors.Join(err, c.stopReplication(ctx))
		case err != nil || arrived:
			return err
		case quote.Changed(&lastProgress, progress):
			lastProgressAt = time.Now()
		}

		if time.Since(lastProgressAt) > stallTimeout {
			return fmt.Errorf("replicate to a position: %w within %s: %s", ErrStalled, stallTimeout, progress)
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
			pause = min(2*pause, positionPollInterval)
		}
	}
}

// catchUp holds the state of a replica that is replicating up to a GTID position.
type catchUp struct {
	server   *Server
	channel  string
	position string
	live     bool     // the server is a live replica rather than a temporary mysqld
	ss       *session // nil if the next poll must open one
	started  bool     // replication has been started with the UNTIL condition
}

// poll starts replication if necessary, and reports whether the server has stopped at the target GTID position,
// c.position. progress describes how far it has come. The error is ErrWrongPosition if it has stopped elsewhere, or has
// run past the position.
func (c *catchUp) poll(ctx context.Context) (arrived bool, progress string, err error) {
	if c.ss == nil {
		if c.ss, err = c.server.session(ctx); err != nil {
			return false, "", err
		}
	}
	if !c.started {
		if arrived, err = c.start(ctx); err != nil || arrived {
			return arrived, "", err
		}
	}

	stopped, progress, err := c.ss.replicationProgress(ctx)
	if err != nil {
		return false, progress, err
	}

	if stopped {
		arrived, err = c.ss.version.isAtPosition(ctx, c.ss, c.position)
		if err == nil && !arrived {
			err = ErrWrongPosition
		}
		return arrived, progress, err
	}

	// After a restart or an operator's START REPLICA, a live replica has no UNTIL condition and would never stop.
	if c.live {
		var isPast bool
		isPast, err = c.ss.version.isPastPosition(ctx, c.ss, c.position)
		if isPast {
			err = ErrWrongPosition
		}
	}
	return false, progress, err
}

// start starts replication with an UNTIL condition that stops it at the GTID position c.position. If the server is
// already at that position, it starts nothing and returns true. On a node's regular mysqld (c.live), it stops
// replication first. On a temporary mysqld, threads that are already running are left as they are.
func (c *catchUp) start(ctx context.Context) (arrived bool, err error) {
	if c.live {
		err = c.stopReplication(ctx)
	} else {
		err = c.ss.requireSandbox(ctx)
	}
	if err != nil {
		return false, fmt.Errorf("replicate to a position: %w", err)
	}

	engine := c.ss.version
	if err := engine.validateGTIDSet(c.position); err != nil || c.position == "" {
		return false, errors.Join(fmt.Errorf("replicate to a position: %q is not a valid position", c.position), err)
	}
	if arrived, err = engine.isAtPosition(ctx, c.ss, c.position); err != nil || arrived {
		return arrived, err
	}

	const errnoAlreadyRunning = 1254 // ER_SLAVE_WAS_RUNNING, which is an error only on MariaDB
	err = c.ss.run(ctx, slowTimeout, engine.startUntilStatements(c.channel, c.position)...)
	if errno(err) == errnoAlreadyRunning {
		err = nil
	}
	c.started = err == nil
	return false, err
}

// stopReplication stops replication on c.channel: the applier on MySQL, and both threads on MariaDB. It fails if the
// server is writable, which means that it has been promoted.
func (c *catchUp) stopReplication(ctx context.Context) error {
	if err := c.ss.requireReadOnly(ctx); err != nil {
		return err
	}
	stop := c.ss.version.stopReplicationStatement(c.channel)
	return c.ss.execStop(ctx, stopTimeout, stop.what, stop.text, stop.args...)
}

// requireReadOnly returns errPromoted if read_only is off, because a writable server is assumed to have been promoted
// to primary.
func (ss *session) requireReadOnly(ctx context.Context) error {
	r, err := ss.queryRow(ctx, "read read_only", "SELECT @@GLOBAL.read_only AS read_only")
	if err != nil {
		return err
	}
	if err := r.err(); err != nil {
		return err
	}

	if !r.readOnly("read_only") {
		return errPromoted
	}
	return nil
}

// releaseSession releases the session, if there is one. The next poll opens another.
func (c *catchUp) releaseSession() {
	if c.ss != nil {
		c.ss.release()
	}
	c.ss = nil
}

// ErrStalled means that a server made no progress while it was replicating up to a position.
var ErrStalled = errors.New("no progress")

// ErrWrongPosition means that a server is not at the position at which it should have stopped.
var ErrWrongPosition = errors.New("the server did not stop exactly at the requested replication position")

// ApplierError is an error of the applier that keeps a server from replicating from its source.
type ApplierError struct {
	Errno  int // 0 if unknown
	Reason string
}

func (e *ApplierError) Error() string {
	return "the server cannot replicate from the primary: " + e.Reason
}

// replicationProgress reports whether the applier has stopped. progress holds the retrieved and executed GTID sets, or
// the I/O thread's error. If the applier has stopped on an error, that is returned as an *ApplierError.
func (ss *session) replicationProgress(ctx context.Context) (stopped bool, progress string, err error) {
	sources, err := ss.sources(ctx)
	if err != nil {
		return false, "", err
	}
	if len(sources) != 1 {
		return false, "", fmt.Errorf("replicate to a position: %d channels", len(sources))
	}
	executed, err := ss.version.executedGTIDs(ctx, ss)
	if err != nil {
		return false, "", err
	}

	source := sources[0]
	stopped = source.Applier.Running == state.ThreadStopped
	if source.Applier.Errno != 0 && stopped { // a running applier with an error is still stopping
		return false, "", &ApplierError{Errno: source.Applier.Errno, Reason: fmt.Sprintf("error %d: %s", source.Applier.Errno, source.Applier.Message)}
	}

	if source.Receiver.Running != state.ThreadRunning && source.Receiver.Errno != 0 {
		return stopped, fmt.Sprintf("I/O thread: error %d: %s", source.Receiver.Errno, source.Receiver.Message), nil
	}
	return stopped, source.Retrieved + " " + executed, nil
}

// startUntilStatements returns the statements that make a replica apply up to a GTID position and stop there. The UNTIL
// condition applies only to the applier, so the I/O thread may run ahead. MySQL 8.0 applies with a single thread under
// UNTIL SQL_AFTER_GTIDS, so catching up with a busy source takes longer.
func (d mySQL) startUntilStatements(channel, position string) []statement {
	return []statement{
		{"start the I/O thread", "START REPLICA IO_THREAD FOR CHANNEL ?", []any{channel}},
		{"start the SQL thread", "START REPLICA SQL_THREAD UNTIL SQL_AFTER_GTIDS = ? FOR CHANNEL ?", []any{position, channel}},
	}
}

// stopReplicationStatement returns the statement that stops a channel so that it can be restarted with an UNTIL
// condition. On MySQL only the applier must stop for that, so the I/O thread keeps running.
func (mySQL) stopReplicationStatement(channel string) statement {
	return statement{"stop the SQL thread", "STOP REPLICA SQL_THREAD FOR CHANNEL ?", []any{channel}}
}

// isAtPosition reports whether the replica has executed every transaction of the GTID position, and none beyond it.
// Transactions that originated on this server do not count as beyond it, because its source does not send those.
func (d mySQL) isAtPosition(ctx context.Context, ss *session, position string) (bool, error) {
	executed, err := d.executedGTIDs(ctx, ss)
	if err != nil {
		return false, err
	}
	reached, err := gtidset.Subset(position, executed)
	if err != nil || !reached {
		return false, err
	}

	isPast, err := d.isPastPosition(ctx, ss, position)
	return !isPast, err
}

// isPastPosition reports whether the replica has executed a transaction that is not in the GTID position. It ignores
// the transactions that originated on this server.
func (d mySQL) isPastPosition(ctx context.Context, ss *session, position string) (bool, error) {
	executed, err := d.executedGTIDs(ctx, ss)
	if err != nil {
		return false, err
	}
	serverUUID, err := ss.queryRow(ctx, "read server_uuid", "SELECT @@GLOBAL.server_uuid AS answer")
	if err != nil {
		return false, err
	}

	isLocal := func(entry string) bool { return strings.HasPrefix(entry, serverUUID.text("answer")+":") }
	replicated := slices.DeleteFunc(strings.Split(executed, ","), isLocal)
	withinPosition, err := gtidset.Subset(strings.Join(replicated, ","), position)
	return !withinPosition, errors.Join(err, serverUUID.err())
}

// startUntilStatements returns the statement that makes a replica apply up to a GTID position and stop there. It starts
// the I/O thread with the same condition as the applier, because a MariaDB source stops sending at that position.
func (mariaDB) startUntilStatements(channel, position string) []statement {
	return []statement{{"start replica", "START SLAVE ? UNTIL master_gtid_pos = ?", []any{channel, position}}}
}

func (mariaDB) stopReplicationStatement(channel string) statement {
	return statement{"stop replica", "STOP SLAVE ?", []any{channel}}
}

// isAtPosition reports whether gtid_slave_pos equals the GTID position in each of the position's domains. It ignores
// other domains: they are not in the source's binary log, so nothing writes to them any more.
func (mariaDB) isAtPosition(ctx context.Context, ss *session, position string) (bool, error) {
	target, err := parseMariaDBGTIDs(position)
	if err != nil {
		return false, err
	}
	r, err := ss.queryRow(ctx, "read gtid_slave_pos", "SELECT @@GLOBAL.gtid_slave_pos AS answer")
	if err != nil {
		return false, err
	}

	applied := r.mariadbGTIDs("answer")
	for _, gtid := range target.MariaDB() {
		if last, _ := applied.LastOf(gtid.Domain, gtid.ServerID); last != gtid.Sequence {
			return false, r.err()
		}
	}
	return true, r.err()
}

// isPastPosition reports whether gtid_slave_pos has a higher sequence number in one of the position's domains.
func (mariaDB) isPastPosition(ctx context.Context, ss *session, position string) (bool, error) {
	target, err := parseMariaDBGTIDs(position)
	if err != nil {
		return false, err
	}
	r, err := ss.queryRow(ctx, "read gtid_slave_pos", "SELECT @@GLOBAL.gtid_slave_pos AS answer")
	if err != nil {
		return false, err
	}

	applied := r.mariadbGTIDs("answer")
	for _, gtid := range target.MariaDB() {
		lastWanted, _ := target.LastInDomain(gtid.Domain)
		lastApplied, _ := applied.LastInDomain(gtid.Domain)
		if lastApplied > lastWanted {
			return true, r.err()
		}
	}
	return false, r.err()
}
