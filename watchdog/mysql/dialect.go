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

// dialect is all in which MySQL and MariaDB differ: statements and what their
// answers mean. Everything else, deadlines and
// order of steps above all, is the same for both. A method gets the session
// that it is to speak in; none keeps anything.
type dialect interface {
	syntax() *sqlSyntax
	sessionSettings() string
	binlogStatusQuery() string // asks for the end of the binary log
	// observers read all that an observation holds beside the version, one after
	// the other; observeSources is one of them.
	observers() []observer
	observeSources(ctx context.Context, ss *session, obs *state.Observation) error

	executedGTIDs(ctx context.Context, ss *session) (string, error)
	// positionCoveringSnapshot is a position that has all that a session sees.
	positionCoveringSnapshot(ctx context.Context, ss *session) (string, error)
	// purgedGTIDs is what no binary log of the server holds any more, gtidsBeforeLog what
	// came before one of them; reaches says that a replica with that set needs
	// nothing of it.
	purgedGTIDs(ctx context.Context, ss *session) (string, error)
	gtidsBeforeLog(ctx context.Context, ss *session, log string) (string, error)
	hasReached(set, past string) (bool, error)
	// gtidsBeforeErrant is what a server that has executed a set had executed before its own
	// transactions, the first of which its logs have at a place.
	gtidsBeforeErrant(ctx context.Context, ss *session, executed, own string, at rowlog.Position) (string, error)
	// validateGTIDSet refuses a text that is not a whole set of this flavour.
	validateGTIDSet(set string) error
	// setExecutedGTIDs makes set the executed set of a private server, logs and all,
	// and returns what that must be now.
	setExecutedGTIDs(ctx context.Context, ss *session, set string) (string, error)

	// accessVariables reads every field of AccessState except ReceiverRunning.
	accessVariables(ctx context.Context, ss *session) (AccessState, error)
	// setOffline keeps writers and clients out, as far as variables and kills can.
	setOffline(ctx context.Context, ss *session, before AccessState) error
	isOffline(now AccessState) bool
	// listBlockers are all sessions that the global read lock would wait for now, and
	// backups; takeLock is the last step of TakeOffline.
	listBlockers(ctx context.Context, ss *session) ([]Blocker, error)
	takeLock(ctx context.Context, c *OfflineLock) error
	// restoreAccessStatements lift the restrictions that before did not have.
	restoreAccessStatements(before AccessState) []statement

	// whyNotReadOnlyAtStart is the obstacle to a next start that is read-only.
	whyNotReadOnlyAtStart(ctx context.Context, ss *session) (string, error)
	// persistOffline passes the previous values to save before it changes anything.
	persistOffline(ctx context.Context, ss *session, save func(Persisted) error) (Persisted, error)
	bringOnline(ctx context.Context, ss *session, before Persisted, wasOffline bool) error

	sourceConfig(ctx context.Context, ss *session) (SourceConfig, error)
	resetSource(ctx context.Context, ss *session) error
	changeSourceSQL(c SourceConfig) (string, []any, error)
	readFilters(ctx context.Context, ss *session, channel string) ([]Filter, error)
	// snapshot begins a snapshot and returns its executed set; errBusy: try again.
	snapshot(ctx context.Context, ss *session) (string, error)
	// startUntilStatements are the statements that have a replica stop at a position of its
	// source, isAtPosition says whether it is there; halt stops it wherever it is.
	startUntilStatements(channel, position string) []statement
	isAtPosition(ctx context.Context, ss *session, position string) (bool, error)
	// isPastPosition says that a replica has applied what comes after a position.
	isPastPosition(ctx context.Context, ss *session, position string) (bool, error)
	stopReplicationStatement(channel string) statement
	// identifyFailedTransaction tells the transaction at which the applier has stopped from others, gtid
	// being what the observation says; including is the position with a list of them,
	// where all before them is applied.
	identifyFailedTransaction(ctx context.Context, ss *session, gtid string, f *applierFailure) error
	// setFilterStatement sets one filter of a stopped channel; an empty rule removes it.
	setFilterStatement(channel string, f Filter) (statement, error)

	disableEvents(ctx context.Context, ss *session) (int, error)
	disableOnReplicaClause() string // the status of an event on a replica
	// isBuiltInAccount says that an account is one of those that an initialised server has.
	isBuiltInAccount(user, host, hostname string) bool
	missingForDonor(ctx context.Context, ss *session, account string) ([]string, error)
}

// observer reads a part of an observation.
type observer func(ctx context.Context, ss *session, obs *state.Observation) error

// sqlSyntax are the statements, and parts of them, that differ in their words only.
type sqlSyntax struct {
	stopReceiver, startReceiver string
	stopReplica, startReplica   string // of all channels
	startChannel                string // of one, a placeholder
	discardRelayLogs            string // of one, a placeholder; its source is asked by GTID again
	restoreDelay                string // of one, seconds and name; empty where the delay stays by itself
	replicaStatus               string // of all channels

	readOnlySetting      string // see ReadOnlySetting
	readOnlySetBySQL     string // an expression: a statement has set read_only since the server's start
	readOnlyVariable     string // the variable that keeps writers out
	lockBeforeReadOnly   string // a lock to take before setting that variable; empty if none is needed
	processListTable     string // the table of all sessions
	listEvents           string // those that are enabled, or those that are not: a placeholder
	listRuntimeVariables string // variables that a statement has set, and no file

	dataBytes          string // the size of InnoDB's files
	listEncrypted      string // tablespaces, and settings that encrypt logs
	notClonedCondition string // which tables a copy brings over empty or not at all
	listOutsideDatadir string // tablespaces outside the datadir
	innodbTablesView   string // the table with InnoDB's ids

	repairPrivileges  []string // rights that a repair of rows needs
	listingPrivileges []string // rights without which lists of objects are cut short in silence
	extraObjects      string   // beyond commonObjects
	extraDefinitions  string   // beyond commonDefinitions
	extraSystemTables string   // of an initialised server, beyond commonTables

	extensionTables []string // tables of schema mysql that Extensions have

	pathVariables []string // variables that name a place on disk also where their value is empty or relative to the datadir
}

// statement is one statement that changes something, and what it does.
type statement struct {
	what, text string
	args       []any
}

// run executes statements one after the other, each within limit.
func (ss *session) run(ctx context.Context, limit time.Duration, list ...statement) error {
	for _, st := range list {
		if err := ss.exec(ctx, limit, st.what, st.text, st.args...); err != nil {
			return err
		}
	}
	return nil
}

// inSession runs a question to the server in a session of its own.
func inSession[T any](ctx context.Context, s *Server, ask func(ss *session) (T, error)) (T, error) {
	ss, err := s.session(ctx)
	if err != nil {
		var none T
		return none, err
	}
	defer ss.release()
	return ask(ss)
}

// inSandboxSession is in for a private server. One that other machines could reach is
// refused: what follows would be wrong on the live one.
func inSandboxSession[T any](ctx context.Context, s *Server, what string, ask func(ss *session) (T, error)) (T, error) {
	return inSession(ctx, s, func(ss *session) (T, error) {
		if err := ss.requireSandbox(ctx); err != nil {
			var none T
			return none, wrapError(what, err)
		}
		return ask(ss)
	})
}

// withSession is in for what has no answer.
func (s *Server) withSession(ctx context.Context, act func(ss *session) error) error {
	_, err := inSession(ctx, s, func(ss *session) (struct{}, error) { return struct{}{}, act(ss) })
	return err
}

// The flavours, as state.Observation names them.
const (
	flavorMySQL   = "mysql"
	flavorMariaDB = "mariadb"
)

// version is what a server says it is.
type version struct {
	flavor string
	text   string // as the server writes it
	number int    // 9.7.4 is 90704
	dialect
}

// dialectOf selects the dialect by flavour. A newer version than any known is spoken to
// like the newest known: see model.VerifiedSeries.
func dialectOf(flavor string, number int) dialect {
	if flavor == flavorMariaDB {
		return mariaDB{number}
	}
	return mySQL{number}
}

// parseVersion reads VERSION() and @@version_comment.
func parseVersion(text, comment string) (version, error) {
	v := version{flavor: flavorMySQL, text: text}
	if strings.Contains(strings.ToLower(text+" "+comment), flavorMariaDB) {
		v.flavor = flavorMariaDB
	}
	number, _, _ := strings.Cut(text, "-")
	number, _, _ = strings.Cut(number, "+")
	parts := strings.Split(number, ".")
	if len(parts) != 3 {
		return v, fmt.Errorf("read version %q: %w", text, ErrVersion)
	}
	for _, p := range parts {
		n, err := strconv.Atoi(p)
		if err != nil || n < 0 || n > 99 {
			return v, fmt.Errorf("read version %q: %w", text, ErrVersion)
		}
		v.number = v.number*100 + n
	}
	if why := series.UnsupportedReason(v.flavor, v.number); why != "" {
		return v, fmt.Errorf("%w: %s: %s", ErrVersion, text, why)
	}
	v.dialect = dialectOf(v.flavor, v.number)
	return v, nil
}
