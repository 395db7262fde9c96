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

// positionPollInterval is how often a replica on its way to a position is looked at, once it has
// taken so long: a single transaction takes a few milliseconds.
const positionPollInterval = 50 * time.Millisecond

// ConfigureSource configures a private server to replicate as c says, and starts
// nothing.
func (s *Server) ConfigureSource(ctx context.Context, c SourceConfig) error {
	_, err := inSandboxSession(ctx, s, "replicate to a position", func(ss *session) (struct{}, error) { return struct{}{}, ss.configureSource(ctx, c) })
	return err
}

// ReplicateUntil has a private server replicate exactly to a position of its source,
// a set that it has executed a part of, and returns once it stands there. It
// gives up after stall without progress, with ErrStalled; a server that does not
// answer for a while makes none, and is asked again. An error of the applier is
// an *ApplierError.
func (s *Server) ReplicateUntil(ctx context.Context, channel, position string, stall time.Duration) error {
	f := catchUp{server: s, channel: channel, position: position}
	return f.run(ctx, stall)
}

// ApplyUntil is ReplicateUntil for a live replica, whose applier it stops first: that stands
// there afterwards, or somewhere else with ErrPosition.
func (s *Server) ApplyUntil(ctx context.Context, channel, position string, stall time.Duration) error {
	f := catchUp{server: s, channel: channel, position: position, live: true}
	return f.run(ctx, stall)
}

func (f *catchUp) run(ctx context.Context, stall time.Duration) error {
	defer f.releaseSession()
	last, at, pause := "", time.Now(), positionPollInterval/25
	for {
		there, seen, err := f.poll(ctx)
		switch {
		case errors.Is(err, ErrStatementTimeout), errors.Is(err, ErrDown):
			f.releaseSession()
			f.started = f.started && !(f.live && errors.Is(err, ErrDown)) // it starts without a position to stop at
			seen = err.Error()
		case f.live && errors.Is(err, ErrPosition): // else it would stop later on, by itself
			return errors.Join(err, f.stopReplication(ctx))
		case err != nil || there:
			return err
		case quote.Changed(&last, seen):
			at = time.Now()
		}
		if time.Since(at) > stall {
			return fmt.Errorf("replicate to a position: %w within %s: %s", ErrStalled, stall, seen)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
			pause = min(2*pause, positionPollInterval)
		}
	}
}

// catchUp is a server on its way to a position.
type catchUp struct {
	server            *Server
	channel, position string
	live              bool
	ss                *session // nil: to be opened anew
	started           bool     // on its way
}

// poll says whether the server stands at its position, and where it was seen
// otherwise. It is sent there first.
func (f *catchUp) poll(ctx context.Context) (there bool, seen string, err error) {
	if f.ss == nil {
		if f.ss, err = f.server.session(ctx); err != nil {
			return false, "", err
		}
	}
	d := f.ss.version
	if !f.started {
		if there, err = f.start(ctx); err != nil || there {
			return there, "", err
		}
	}
	stopped, seen, err := f.ss.replicationProgress(ctx)
	if err == nil && !stopped && f.live { // it may run on for ever, as after a restart, or by an operator's START
		var escaped bool
		if escaped, err = d.isPastPosition(ctx, f.ss, f.position); escaped {
			err = ErrPosition
		}
	}
	if err != nil || !stopped {
		return false, seen, err
	}
	if there, err = d.isAtPosition(ctx, f.ss, f.position); err == nil && !there {
		err = ErrPosition
	}
	return there, seen, err
}

// start starts the threads, where the server does not stand there already. To start a
// private server's twice does nothing.
func (f *catchUp) start(ctx context.Context) (there bool, err error) {
	d := f.ss.version
	if f.live {
		err = f.stopReplication(ctx)
	} else {
		err = f.ss.requireSandbox(ctx)
	}
	if err != nil {
		return false, fmt.Errorf("replicate to a position: %w", err)
	}
	if err := d.validateGTIDSet(f.position); err != nil || f.position == "" {
		return false, errors.Join(fmt.Errorf("replicate to a position: %q is not a valid position", f.position), err)
	}
	if there, err = d.isAtPosition(ctx, f.ss, f.position); err != nil || there {
		return there, err
	}
	err = f.ss.run(ctx, slowTimeout, d.startUntilStatements(f.channel, f.position)...)
	if errno(err) == 1254 { // ER_SLAVE_WAS_RUNNING, an error on MariaDB alone
		err = nil
	}
	f.started = err == nil
	return false, err
}

// stopReplication stops a live replica, where it is still one.
func (f *catchUp) stopReplication(ctx context.Context) error {
	if err := f.ss.requireReadOnly(ctx); err != nil {
		return err
	}
	stop := f.ss.version.stopReplicationStatement(f.channel)
	return f.ss.execStop(ctx, stopTimeout, stop.what, stop.text, stop.args...)
}

// requireReadOnly refuses a server that was promoted.
func (ss *session) requireReadOnly(ctx context.Context) error {
	r, err := ss.queryRow(ctx, "read read_only", "SELECT @@GLOBAL.read_only AS read_only")
	if err == nil {
		err = r.err()
	}
	if err == nil && !r.readOnly("read_only") {
		err = errPromoted
	}
	return err
}

// releaseSession lets go of the session. One that is lost is closed elsewhere.
func (f *catchUp) releaseSession() {
	if f.ss != nil {
		f.ss.release()
	}
	f.ss = nil
}

// ErrStalled means that a server on its way to a position made no progress.
var ErrStalled = errors.New("no progress")

// ErrPosition means that a server that was to stop at a position did not.
var ErrPosition = errors.New("the server did not stop exactly at the requested replication position")

// ApplierError is what kept a server from following its source.
type ApplierError struct{ Reason string }

func (e *ApplierError) Error() string {
	return "the server cannot replicate from the primary: " + e.Reason
}

// replicationProgress says whether the applier has stopped, or else how far it is.
func (ss *session) replicationProgress(ctx context.Context) (stopped bool, seen string, err error) {
	var obs state.Observation
	if err := ss.version.observeSources(ctx, ss, &obs); err != nil {
		return false, "", err
	}
	if len(obs.Sources) != 1 {
		return false, "", fmt.Errorf("replicate to a position: %d channels", len(obs.Sources))
	}
	executed, err := ss.version.executedGTIDs(ctx, ss)
	if err != nil {
		return false, "", err
	}
	src := obs.Sources[0]
	stopped = src.Applier.Running == state.ThreadStopped
	if src.Applier.Errno != 0 && stopped { // before, it is on its way to stop
		return false, "", &ApplierError{fmt.Sprintf("error %d: %s", src.Applier.Errno, src.Applier.Message)}
	}
	if src.Receiver.Running != state.ThreadRunning && src.Receiver.Errno != 0 {
		seen = fmt.Sprintf("I/O thread: error %d: %s", src.Receiver.Errno, src.Receiver.Message)
	} else {
		seen = src.Retrieved + " " + executed
	}
	return stopped, seen, nil
}

// startUntilStatements starts the receiver once, and lets it run ahead.
// MySQL 8.0 applies by a single thread under UNTIL SQL_AFTER_GTIDS, which takes longer behind a busy source.
func (d mySQL) startUntilStatements(channel, position string) []statement {
	return []statement{
		{"start the I/O thread", "START REPLICA IO_THREAD FOR CHANNEL ?", []any{channel}},
		{"start the SQL thread", "START REPLICA SQL_THREAD UNTIL SQL_AFTER_GTIDS = ? FOR CHANNEL ?", []any{position, channel}},
	}
}

// stopReplicationStatement is for a receiver that runs on.
func (mySQL) stopReplicationStatement(channel string) statement {
	return statement{"stop the SQL thread", "STOP REPLICA SQL_THREAD FOR CHANNEL ?", []any{channel}}
}

// isAtPosition leaves out what the server has committed by itself, which its source does not send.
func (d mySQL) isAtPosition(ctx context.Context, ss *session, position string) (bool, error) {
	executed, err := d.executedGTIDs(ctx, ss)
	if err != nil {
		return false, err
	}
	there, err := gtidset.Subset(position, executed)
	if err != nil || !there {
		return false, err
	}
	escaped, err := d.isPastPosition(ctx, ss, position)
	return !escaped, err
}

func (d mySQL) isPastPosition(ctx context.Context, ss *session, position string) (bool, error) {
	executed, err := d.executedGTIDs(ctx, ss)
	if err != nil {
		return false, err
	}
	self, err := ss.queryRow(ctx, "read server_uuid", "SELECT @@GLOBAL.server_uuid AS answer")
	if err != nil {
		return false, err
	}
	sent := slices.DeleteFunc(strings.Split(executed, ","), func(of string) bool { return strings.HasPrefix(of, self.text("answer")+":") })
	within, err := gtidset.Subset(strings.Join(sent, ","), position)
	return !within, errors.Join(err, self.err())
}

// startUntilStatements: the source stops sending at the position, so both threads are
// started each time.
func (mariaDB) startUntilStatements(channel, position string) []statement {
	return []statement{{"start replica", "START SLAVE ? UNTIL master_gtid_pos = ?", []any{channel, position}}}
}

func (mariaDB) stopReplicationStatement(channel string) statement {
	return statement{"stop replica", "STOP SLAVE ?", []any{channel}}
}

// isAtPosition: in each domain of the position gtid_slave_pos is there. A domain
// that the source has no log of is not written to any more.
func (mariaDB) isAtPosition(ctx context.Context, ss *session, position string) (bool, error) {
	want, err := parseMariaDBGTIDs(position)
	if err != nil {
		return false, err
	}
	r, err := ss.queryRow(ctx, "read gtid_slave_pos", "SELECT @@GLOBAL.gtid_slave_pos AS answer")
	if err != nil {
		return false, err
	}

	have := r.mariadbGTIDs("answer")
	for _, gtid := range want.MariaDB() {
		if last, _ := have.LastOf(gtid.Domain, gtid.ServerID); last != gtid.Sequence {
			return false, r.err()
		}
	}
	return true, r.err()
}

func (mariaDB) isPastPosition(ctx context.Context, ss *session, position string) (bool, error) {
	want, err := parseMariaDBGTIDs(position)
	if err != nil {
		return false, err
	}
	r, err := ss.queryRow(ctx, "read gtid_slave_pos", "SELECT @@GLOBAL.gtid_slave_pos AS answer")
	if err != nil {
		return false, err
	}
	have := r.mariadbGTIDs("answer")
	for _, gtid := range want.MariaDB() {
		upto, _ := want.LastInDomain(gtid.Domain)
		if n, _ := have.LastInDomain(gtid.Domain); n > upto {
			return true, r.err()
		}
	}
	return false, r.err()
}
