package mysql

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// dialect hides the differences between MySQL and MariaDB: their statements, and the meaning of the results. Everything
// else, above all the timeouts and the order of steps, is shared. A dialect keeps no state, and its methods run their
// statements in the session that they are given.
type dialect interface {
	syntax() *sqlSyntax
	// sessionSettings returns the statement that sets this engine's own session variables.
	sessionSettings() string
	// binlogStatusQuery returns the statement that shows the current end of the binary log.
	binlogStatusQuery() string

	// observers returns the steps of a probe, in order. Together they fill in everything but the version.
	observers() []observer
	// observeSources is the observer that reads the replication channels.
	observeSources(ctx context.Context, ss *session, obs *state.Observation) error

	// executedGTIDs returns the set of all transactions that the server has applied.
	executedGTIDs(ctx context.Context, ss *session) (string, error)
	// positionCoveringSnapshot returns a GTID position that includes every transaction that the session can see.
	positionCoveringSnapshot(ctx context.Context, ss *session) (string, error)
	// purgedGTIDs returns the transactions that are no longer in any of the server's binary logs.
	purgedGTIDs(ctx context.Context, ss *session) (string, error)
	// gtidsBeforeLog returns the transactions that precede a binary log.
	gtidsBeforeLog(ctx context.Context, ss *session, log string) (string, error)
	// hasReached reports whether a replica with the GTIDs in executedSet needs none of the transactions in
	// requiredSet.
	hasReached(executedSet, requiredSet string) (bool, error)
	// gtidsBeforeErrant returns what the server had executed before its errant transactions. firstErrant is the position
	// of the first of them in its binary logs.
	gtidsBeforeErrant(ctx context.Context, ss *session, executed, errant string, firstErrant rowlog.Position) (string, error)
	// validateGTIDSet returns an error unless set is a complete GTID set of this flavour.
	validateGTIDSet(set string) error
	// setExecutedGTIDs deletes the binary logs of the server and replaces its executed set. It returns the set
	// that the server must report afterwards.
	setExecutedGTIDs(ctx context.Context, ss *session, set string) (string, error)

	// accessVariables reads every field of AccessState except ReceiverRunning.
	accessVariables(ctx context.Context, ss *session) (AccessState, error)
	// setOffline keeps writers and clients out, as far as setting variables and killing sessions can.
	setOffline(ctx context.Context, ss *session, before AccessState) error
	isOffline(now AccessState) bool
	// listBlockers returns the backups, and the sessions for which the global read lock would now have to wait.
	listBlockers(ctx context.Context, ss *session) ([]Blocker, error)
	// quiesceApplier keeps a running applier from blocking takeLock; see [Server.QuiesceApplier].
	quiesceApplier(ctx context.Context, ss *session, willStop func() error) error
	// takeLock takes a lock that blocks all commits, which is the last step of TakeOffline.
	takeLock(ctx context.Context, lock *OfflineLock) error
	// restoreAccessStatements returns the statements that lift the restrictions which were not in effect before.
	restoreAccessStatements(before AccessState) []statement

	// whyNotReadOnlyAtStart explains why the server's next start could not be made read-only. It is empty if it can.
	whyNotReadOnlyAtStart(ctx context.Context, ss *session) (string, error)
	// persistOffline makes the server start offline. It passes the previous values to save before it changes anything.
	persistOffline(ctx context.Context, ss *session, save func(Persisted) error) (Persisted, error)
	bringOnline(ctx context.Context, ss *session, before Persisted, wasOffline bool) error

	sourceConfig(ctx context.Context, ss *session) (SourceConfig, error)
	resetSource(ctx context.Context, ss *session) error
	// changeSourceSQL returns the statement that configures a source, and its arguments.
	changeSourceSQL(source SourceConfig) (string, []any, error)
	// readFilters returns the replication filters of a channel that were set with SQL.
	readFilters(ctx context.Context, ss *session, channel string) ([]Filter, error)
	// setFilterStatement returns the statement that sets one filter of a stopped channel. An empty rule removes the filter.
	setFilterStatement(channel string, filter Filter) (statement, error)

	// snapshot begins a snapshot and returns its executed set. After errBusy the caller should try again.
	snapshot(ctx context.Context, ss *session) (string, error)
	// startUntilStatements returns the statements that make a replica apply up to a position of its source, and stop there.
	startUntilStatements(channel, position string) []statement
	// isAtPosition reports whether the replica has arrived at that position.
	isAtPosition(ctx context.Context, ss *session, position string) (bool, error)
	// isPastPosition reports whether the replica has applied a transaction that comes after the position.
	isPastPosition(ctx context.Context, ss *session, position string) (bool, error)
	// stopReplicationStatement returns the statement that stops a channel at once, whatever its position.
	stopReplicationStatement(channel string) statement
	// identifyFailedTransaction fills in how failure recognises the transaction on which the applier has stopped. gtid is
	// that transaction according to the probe.
	identifyFailedTransaction(ctx context.Context, ss *session, gtid string, failure *applierFailure) error

	// disableEvents gives the enabled scheduled events the status that they have on a replica, and returns their
	// number.
	disableEvents(ctx context.Context, ss *session) (int, error)
	// disableOnReplicaClause returns the clause of ALTER EVENT that gives an event the status it has on a replica.
	disableOnReplicaClause() string
	// isBuiltInAccount reports whether a freshly initialised server already has the account.
	isBuiltInAccount(user, host, hostname string) bool
	// missingForDonor returns one message for each thing that prevents cloning this server through the account.
	missingForDonor(ctx context.Context, ss *session, account string) ([]string, error)
}

// observer reads a part of an observation.
type observer func(ctx context.Context, ss *session, obs *state.Observation) error

// sqlSyntax holds the statements and fragments that differ between the engines only in their wording.
type sqlSyntax struct {
	// These statements apply to all channels.
	stopReceiver  string
	startReceiver string
	stopReplica   string
	startReplica  string
	replicaStatus string

	// These statements take a channel's name as their last argument.
	startChannel     string
	discardRelayLogs string // the replica then fetches by GTID again
	restoreDelay     string // takes the seconds first; empty if discardRelayLogs keeps the delay

	readOnlySetting    string // the query for ReadOnlySetting
	readOnlySetBySQL   string // an expression that is true if a statement has set read_only since the server started
	readOnlyVariable   string // the variable that keeps writers out
	lockBeforeReadOnly string // takes a lock before that variable is set; empty if none is needed

	processListTable     string // the table of all sessions
	listEvents           string // lists the enabled events if its argument is true, and otherwise the rest
	listRuntimeVariables string // lists the variables whose value was set by a statement and is in no file

	dataBytes          string // reads the size of InnoDB's files
	listEncrypted      string // lists encrypted tablespaces, and the settings that encrypt logs
	notClonedCondition string // selects the tables that would be empty or missing in a clone
	listOutsideDatadir string // lists the tablespace files outside the datadir
	innodbTablesView   string // the view with InnoDB's table ids

	repairPrivileges  []string // needed to repair rows
	listingPrivileges []string // without them, the server silently omits objects from its lists
	extraObjects      string   // appended to commonObjects
	extraDefinitions  string   // appended to commonDefinitions
	extraSystemTables string   // the tables of a freshly initialised server, besides commonTables

	extensionTables []string // the tables of the mysql schema that Extensions covers
	pathVariables   []string // variables that name a file or directory, even if their value is empty or relative
}

// statement is an SQL statement that changes something.
type statement struct {
	what string // describes the statement in errors and logs
	text string
	args []any
}

// run executes statements in order until one fails. The timeout applies to each of them.
func (ss *session) run(ctx context.Context, timeout time.Duration, statements ...statement) error {
	for _, stmt := range statements {
		if err := ss.exec(ctx, timeout, stmt.what, stmt.text, stmt.args...); err != nil {
			return err
		}
	}
	return nil
}

// inSession checks out a session, calls query with it, and releases it.
func inSession[T any](ctx context.Context, s *Server, query func(ss *session) (T, error)) (T, error) {
	ss, err := s.session(ctx)
	if err != nil {
		var zero T
		return zero, err
	}
	defer ss.release()
	return query(ss)
}

// inSandboxSession runs the query function in a session, but only if the server is a temporary mysqld (a sandbox). It
// is for operations that would damage a live server. If the server listens on the network, it returns ErrNotSandbox.
// The argument what names the operation in that error.
func inSandboxSession[T any](ctx context.Context, s *Server, what string, query func(ss *session) (T, error)) (T, error) {
	return inSession(ctx, s, func(ss *session) (T, error) {
		if err := ss.requireSandbox(ctx); err != nil {
			var zero T
			return zero, wrapError(what, err)
		}
		return query(ss)
	})
}

// withSession checks out a session, calls action with it, and releases it.
func (s *Server) withSession(ctx context.Context, action func(ss *session) error) error {
	_, err := inSession(ctx, s, func(ss *session) (struct{}, error) { return struct{}{}, action(ss) })
	return err
}

// The flavours, as state.Observation names them.
const (
	flavorMySQL   = "mysql"
	flavorMariaDB = "mariadb"
)

// version identifies a server's engine and release, and holds the matching dialect.
type version struct {
	flavor string
	text   string // the result of VERSION()
	number int    // 9.7.4 is 90704
	dialect
}

// dialectOf returns the SQL dialect for a flavour (MySQL or MariaDB) and a version number. It accepts any number,
// because a dialect treats a version newer than all known ones like the newest known one; see model.VerifiedSeries.
func dialectOf(flavor string, number int) dialect {
	if flavor == flavorMariaDB {
		return mariaDB{number}
	}
	return mySQL{number}
}

// parseVersion parses VERSION() and @@version_comment. It returns ErrVersion for a malformed or unsupported version.
func parseVersion(text, comment string) (version, error) {
	v := version{flavor: flavorMySQL, text: text}
	if strings.Contains(strings.ToLower(text+" "+comment), flavorMariaDB) {
		v.flavor = flavorMariaDB
	}

	dotted, _, _ := strings.Cut(text, "-")
	dotted, _, _ = strings.Cut(dotted, "+")
	parts := strings.Split(dotted, ".")
	if len(parts) != 3 {
		return v, fmt.Errorf("read version %q: %w", text, ErrVersion)
	}
	for _, part := range parts {
		n, err := strconv.Atoi(part)
		if err != nil || n < 0 || n > 99 {
			return v, fmt.Errorf("read version %q: %w", text, ErrVersion)
		}
		v.number = v.number*100 + n
	}

	if reason := series.UnsupportedReason(v.flavor, v.number); reason != "" {
		return v, fmt.Errorf("%w: %s: %s", ErrVersion, text, reason)
	}
	v.dialect = dialectOf(v.flavor, v.number)
	return v, nil
}
