package mysqld

import (
	"context"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

// Server is what a rebuild asks of the live server.
type Server interface {
	gtids.Sets
	Observe(ctx context.Context) state.Observation
	Paths(ctx context.Context) (map[string]string, error)
	Variables(ctx context.Context, names ...string) (map[string]string, error)
	Scattered(ctx context.Context) ([]string, error)
	StartsReadOnly(ctx context.Context) (string, error)
	Objects(ctx context.Context) ([]mysql.Object, error)
	Extensions(ctx context.Context) (mysql.Extensions, error)
	UserObjects(ctx context.Context, accounts []string) ([]mysql.Object, error)
	Definition(ctx context.Context, o mysql.Object) (string, error)

	Openness(ctx context.Context) (mysql.Openness, error)
	Blockers(ctx context.Context) ([]mysql.Blocker, error)
	CloseToClients(ctx context.Context, before mysql.Openness) (Closed, error)
	Reopen(ctx context.Context, before mysql.Openness) error
	OpenForClients(ctx context.Context, before mysql.Persisted, wasOffline bool) error

	SetAtRunTime(ctx context.Context) ([]mysql.Setting, error)
	SetAgain(ctx context.Context, settings []mysql.Setting) (lost []string, err error)

	SourceConfig(ctx context.Context) (mysql.SourceConfig, error)
	// TryLogin logs in at the source, from here.
	TryLogin(ctx context.Context, source mysql.SourceConfig) error
	// OffersTLS says whether the source does, by a login like that.
	OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error)
	CoverGTIDs(ctx context.Context, set string) error
	Attach(ctx context.Context, source mysql.SourceConfig) error
	StartReplica(ctx context.Context) error
	StartApplier(ctx context.Context) error
	Reconnect(ctx context.Context) error

	// MayRepair says in words why rows cannot be repaired here; empty: they can.
	MayRepair(ctx context.Context) (string, error)
	// AlreadyHasRows says that the failed transaction meets only what it would leave behind.
	AlreadyHasRows(ctx context.Context) (bool, error)
	Repairer
	Rewinder
}

// Rewinder is what a server that is to follow another one is asked for; see replica.Server.
type Rewinder interface {
	ClosedLog(ctx context.Context, log string) (bool, error)
	MayUndo(ctx context.Context, tables []mysql.Changed) (string, error)
	Undo(ctx context.Context, log, executed string, changes []rowlog.Change, again bool) error
	Before(ctx context.Context, executed, own string, at rowlog.Place) (string, error)
	SetBack(ctx context.Context, executed, set string) error
	// CloseToWriters leaves a server open that a statement has opened, unless told that it was.
	CloseToWriters(ctx context.Context, opened bool) error
	StartClosed(ctx context.Context, note func(before mysql.Persisted) error) error
	ResetSource(ctx context.Context) error
}

// Repairer is what a repair of rows asks of the live server; see replica.Server.
type Repairer interface {
	Openness(ctx context.Context) (mysql.Openness, error)
	RestoreRows(ctx context.Context, ahead int, record func(done mysql.RestoredRows, text string) error) (mysql.RestoredRows, error)
	Fill(ctx context.Context, want []model.Chunk, record func(rows mysql.Mended, text string) error) (mysql.Mended, error)
	ApplyTo(ctx context.Context, channel, position string, stall time.Duration) error
	Sums(ctx context.Context, chunks []model.Chunk) ([]model.Chunk, error)
	Mend(ctx context.Context, position string, want []model.Chunk, surplus mysql.Surplus, record func(rows mysql.Mended, text string) error) (mysql.Mended, error)
	CloseForRoot(ctx context.Context) error
	Tracer
}

// Tracer finds rows again whose table was renamed, exchanged or rebuilt; see replica.Server.
type Tracer interface {
	Trace(ctx context.Context, tables []model.TableName) ([]model.Traced, error)
	Find(ctx context.Context, traced []model.Traced) (found, newer []model.TableName, err error)
}

// Closed is a server that no client can write to until Release, or its end.
type Closed interface {
	Check(ctx context.Context) error
	Release()
}

// Live is a running server as a Server.
type Live struct{ *mysql.Server }

// CloseToClients closes the server; see replica.Server.
func (l Live) CloseToClients(ctx context.Context, before mysql.Openness) (Closed, error) {
	c, err := l.Server.CloseToClients(ctx, before)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// SourceConfig reads the configuration of the one channel, with the password that
// the server has stored, wherever it keeps it.
func (l Live) SourceConfig(ctx context.Context) (mysql.SourceConfig, error) {
	c, err := l.Server.SourceConfig(ctx)
	if err != nil || !c.Password.IsZero() {
		return c, err
	}
	paths, err := l.Paths(ctx)
	if err != nil {
		return c, err
	}
	return withStored(paths["datadir"], c), nil
}

// TryLogin logs in at the source; see replica.TryLogin.
func (Live) TryLogin(ctx context.Context, source mysql.SourceConfig) error {
	return mysql.TryLogin(ctx, source)
}

// OffersTLS asks the source; see replica.OffersTLS.
func (Live) OffersTLS(ctx context.Context, source mysql.SourceConfig) (bool, error) {
	return mysql.OffersTLS(ctx, source)
}
