package mysqld

import (
	"context"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/mysql/schemadir"
	"resilver/watchdog/state"
)

// Server is the set of operations that a rebuild performs on the live server. [mysql.Server] documents most of them.
type Server interface {
	Observe(ctx context.Context) state.Observation
	PathVariables(ctx context.Context) (map[string]string, error)
	Variables(ctx context.Context, names ...string) (map[string]string, error)
	DataSettings(ctx context.Context) (*model.DataSettings, error)
	ExternalTablespaces(ctx context.Context) ([]string, error)
	SchemaCopies(ctx context.Context) (schemadir.Copies, error)
	WhyNotReadOnlyAtStart(ctx context.Context) (string, error)
	Objects(ctx context.Context) ([]mysql.Object, error)
	Extensions(ctx context.Context) (mysql.Extensions, error)
	AccountDefinitions(ctx context.Context, userNames []string) ([]mysql.AccountDefinition, error)
	UserObjects(ctx context.Context, accounts []string) ([]mysql.Object, error)
	ObjectDefinition(ctx context.Context, object mysql.Object) (string, error)

	KeyStore(ctx context.Context) (string, error)
	KeyNames(ctx context.Context) ([]string, error)
	RotateMasterKey(ctx context.Context) error
	WhyCannotReadTables(ctx context.Context) (string, error)
	CheckTablesReadable(ctx context.Context) error

	AccessState(ctx context.Context) (mysql.AccessState, error)
	Blockers(ctx context.Context) ([]mysql.Blocker, error)
	TakeOffline(ctx context.Context, before mysql.AccessState) (WriteBlock, error)
	RestoreAccess(ctx context.Context, before mysql.AccessState) error
	BringOnline(ctx context.Context, before mysql.Persisted, wasOffline bool) error

	RuntimeSettings(ctx context.Context) ([]mysql.Setting, error)
	RestoreSettings(ctx context.Context, settings []mysql.Setting) (lost []string, err error)

	SourceConfig(ctx context.Context) (mysql.SourceConfig, error)
	// TryLogin tests a login at the source, from this process.
	TryLogin(ctx context.Context, source mysql.SourceConfig) error
	// OffersTLS reports whether the source supports TLS, by trying such a login.
	OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error)
	ApplierWork(ctx context.Context) (mysql.ApplierWork, error)
	InjectEmptyTransactions(ctx context.Context, set string) error

	// RepairBlocker returns why rows cannot be repaired on this server, or "" if they can.
	RepairBlocker(ctx context.Context) (string, error)
	// AlreadyHasRows reports whether the rows are already as the applier's failed transaction would leave them.
	AlreadyHasRows(ctx context.Context) (bool, error)
	Repairer
	Flashbacker
}

// Flashbacker is the set of operations that roll back errant transactions, so that a server can rejoin as a replica.
// See [mysql.Server].
type Flashbacker interface {
	rowlog.Server
	BinlogClosedCleanly(ctx context.Context, log string) (bool, error)
	UndoBlocker(ctx context.Context, tables []mysql.ChangedTable) (string, error)
	Undo(ctx context.Context, log, executed string, changes []rowlog.Change, isRetry bool) error
	GTIDsBeforeErrant(ctx context.Context, executed, errant string, at rowlog.Position) (string, error)
	ResetGTIDExecuted(ctx context.Context, executed, set string) error
	// SetReadOnly leaves a server writable that was made so with SET GLOBAL, unless force is true.
	SetReadOnly(ctx context.Context, force bool) error
	PersistOfflineModeLive(ctx context.Context, save func(before mysql.Persisted) error) error
}

// Repairer is the set of operations that a row repair performs on the live server. See [mysql.Server].
type Repairer interface {
	AccessState(ctx context.Context) (mysql.AccessState, error)
	RestoreRows(ctx context.Context, ahead int, record func(done mysql.RestoredRows, text string) error) (mysql.RestoredRows, error)
	InsertMissingRows(ctx context.Context, want []model.Chunk, record func(rows mysql.RepairCounts, text string) error) (mysql.RepairCounts, error)
	ChecksumChunks(ctx context.Context, chunks []model.Chunk) ([]model.Chunk, error)
	RepairRows(ctx context.Context, position string, want []model.Chunk, extraRows mysql.ExtraRowPolicy, record func(rows mysql.RepairCounts, text string) error) (mysql.RepairCounts, error)
	RestoreSuperReadOnly(ctx context.Context) error
	TableTracker
}

// TableTracker finds the table that holds some rows after their table was renamed, exchanged or rebuilt. See [mysql.Server].
type TableTracker interface {
	TrackTables(ctx context.Context, tables []model.TableName) ([]model.TrackedTable, error)
	FindTrackedTables(ctx context.Context, tracked []model.TrackedTable) (found, newer []model.TableName, err error)
}

// WriteBlock prevents all clients from writing to a server, until Release is called or the server exits.
type WriteBlock interface {
	Check(ctx context.Context) error
	Release()
}

// LiveServer implements Server for a running mysqld.
type LiveServer struct{ *mysql.Server }

// TakeOffline stops the I/O thread, sets the server read-only and in offline_mode, and blocks all commits. It
// returns the lock. After a failure it restores the server's earlier settings, which the caller passes as original.
// See [mysql.Server.TakeOffline].
func (l LiveServer) TakeOffline(ctx context.Context, original mysql.AccessState) (WriteBlock, error) {
	lock, err := l.Server.TakeOffline(ctx, original)
	if err != nil {
		return nil, err
	}
	return lock, nil
}

// SourceConfig returns the settings of the server's only replication channel, including the stored password. If SQL
// does not reveal the password, it is read from master.info.
func (l LiveServer) SourceConfig(ctx context.Context) (mysql.SourceConfig, error) {
	source, err := l.Server.SourceConfig(ctx)
	if err != nil || !source.Password.IsZero() {
		return source, err
	}

	paths, err := l.PathVariables(ctx)
	if err != nil {
		return source, err
	}
	return withMasterInfoPassword(paths["datadir"], source), nil
}

// TryLogin tests whether the sidecar can log in to the replication source with these settings; see [mysql.TryLogin].
func (LiveServer) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	return mysql.TryLogin(ctx, source)
}

// OffersTLS reports whether the source supports TLS; see [mysql.OffersTLS].
func (LiveServer) OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error) {
	return mysql.OffersTLS(ctx, source)
}
