package mysqld

import (
	"context"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

// Server is what a rebuild asks of the live server.
type Server interface {
	Observe(ctx context.Context) state.Observation
	Paths(ctx context.Context) (map[string]string, error)
	Variables(ctx context.Context, names ...string) (map[string]string, error)
	ExternalTablespaces(ctx context.Context) ([]string, error)
	StartsReadOnly(ctx context.Context) (string, error)
	Objects(ctx context.Context) ([]mysql.Object, error)
	Extensions(ctx context.Context) (mysql.Extensions, error)
	UserObjects(ctx context.Context, accounts []string) ([]mysql.Object, error)
	Definition(ctx context.Context, o mysql.Object) (string, error)

	AccessState(ctx context.Context) (mysql.AccessState, error)
	Blockers(ctx context.Context) ([]mysql.Blocker, error)
	TakeOffline(ctx context.Context, before mysql.AccessState) (WriteBlock, error)
	RestoreAccess(ctx context.Context, before mysql.AccessState) error
	BringOnline(ctx context.Context, before mysql.Persisted, wasOffline bool) error

	RuntimeSettings(ctx context.Context) ([]mysql.Setting, error)
	RestoreSettings(ctx context.Context, settings []mysql.Setting) (lost []string, err error)

	SourceConfig(ctx context.Context) (mysql.SourceConfig, error)
	// TryLogin logs in at the source, from here.
	TryLogin(ctx context.Context, source mysql.SourceConfig) error
	// OffersTLS says whether the source does, by a login like that.
	OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error)
	ApplierWork(ctx context.Context) (mysql.ApplierWork, error)
	InjectEmptyTransactions(ctx context.Context, set string) error
	Attach(ctx context.Context, source mysql.SourceConfig) error
	StartReplica(ctx context.Context) error
	Reconnect(ctx context.Context) error

	// RepairBlocker says in words why rows cannot be repaired here; empty: they can.
	RepairBlocker(ctx context.Context) (string, error)
	// AlreadyHasRows says that the failed transaction meets only what it would leave behind.
	AlreadyHasRows(ctx context.Context) (bool, error)
	Repairer
	Flashbacker
}

// Flashbacker is what a server that is to follow another one is asked for; see mysql.Server.
type Flashbacker interface {
	BinlogClosedCleanly(ctx context.Context, log string) (bool, error)
	UndoBlocker(ctx context.Context, tables []mysql.ChangedTable) (string, error)
	Undo(ctx context.Context, log, executed string, changes []rowlog.Change, again bool) error
	GTIDsBeforeErrant(ctx context.Context, executed, own string, at rowlog.Position) (string, error)
	ResetGTIDExecuted(ctx context.Context, executed, set string) error
	// SetReadOnly leaves a server open that a statement has opened, unless told that it was.
	SetReadOnly(ctx context.Context, opened bool) error
	PersistOfflineLive(ctx context.Context, note func(before mysql.Persisted) error) error
	ResetSource(ctx context.Context) error
}

// Repairer is what a repair of rows asks of the live server; see mysql.Server.
type Repairer interface {
	AccessState(ctx context.Context) (mysql.AccessState, error)
	RestoreRows(ctx context.Context, ahead int, record func(done mysql.RestoredRows, text string) error) (mysql.RestoredRows, error)
	InsertMissingRows(ctx context.Context, want []model.Chunk, record func(rows mysql.RepairCounts, text string) error) (mysql.RepairCounts, error)
	ChecksumChunks(ctx context.Context, chunks []model.Chunk) ([]model.Chunk, error)
	RepairRows(ctx context.Context, position string, want []model.Chunk, surplus mysql.ExtraRowPolicy, record func(rows mysql.RepairCounts, text string) error) (mysql.RepairCounts, error)
	RestoreSuperReadOnly(ctx context.Context) error
	Tracer
}

// Tracer finds rows again whose table was renamed, exchanged or rebuilt; see mysql.Server.
type Tracer interface {
	TrackTables(ctx context.Context, tables []model.TableName) ([]model.TrackedTable, error)
	FindTrackedTables(ctx context.Context, traced []model.TrackedTable) (found, newer []model.TableName, err error)
}

// WriteBlock is a server that no client can write to until Release, or its end.
type WriteBlock interface {
	Check(ctx context.Context) error
	Release()
}

// LiveServer is a running server as a Server.
type LiveServer struct{ *mysql.Server }

// TakeOffline closes the server; see mysql.Server.
func (l LiveServer) TakeOffline(ctx context.Context, before mysql.AccessState) (WriteBlock, error) {
	c, err := l.Server.TakeOffline(ctx, before)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// SourceConfig reads the configuration of the one channel, with the password that
// the server has stored, wherever it keeps it.
func (l LiveServer) SourceConfig(ctx context.Context) (mysql.SourceConfig, error) {
	c, err := l.Server.SourceConfig(ctx)
	if err != nil || !c.Password.IsZero() {
		return c, err
	}
	paths, err := l.Paths(ctx)
	if err != nil {
		return c, err
	}
	return withMasterInfoPassword(paths["datadir"], c), nil
}

// TryLogin logs in at the source; see mysql.TryLogin.
func (LiveServer) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	return mysql.TryLogin(ctx, source)
}

// OffersTLS asks the source; see mysql.OffersTLS.
func (LiveServer) OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error) {
	return mysql.OffersTLS(ctx, source)
}
