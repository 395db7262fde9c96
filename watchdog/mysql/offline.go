package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// AccessState holds the settings that [Server.TakeOffline] changes and [Server.RestoreAccess] restores, and the state of
// the I/O thread.
type AccessState struct {
	ReadOnly        bool `json:"read_only"`
	SuperReadOnly   bool `json:"super_read_only"`
	OfflineMode     bool `json:"offline_mode"`
	ReceiverRunning bool `json:"receiver_running"`
}

// AccessState reads the server's read-only and offline settings, and whether its I/O thread runs. The caller must save
// them durably before [Server.TakeOffline], because mysqld stays offline if the sidecar dies.
func (s *Server) AccessState(ctx context.Context) (AccessState, error) {
	return inSession(ctx, s, func(ss *session) (AccessState, error) { return ss.accessState(ctx) })
}

// accessState reads the server's read-only and offline settings, and whether any I/O thread is running.
func (ss *session) accessState(ctx context.Context) (AccessState, error) {
	access, err := ss.version.accessVariables(ctx, ss)
	if err != nil {
		return AccessState{}, err
	}
	rows, err := ss.replicaStatus(ctx)
	if err != nil {
		return AccessState{}, err
	}
	for _, r := range rows {
		// "Connecting" counts as running: the thread was started, so it must be started again.
		access.ReceiverRunning = access.ReceiverRunning || r.text("Replica_IO_Running") != "No"
	}
	return access, rows.err()
}

// accessVariables reads read_only, super_read_only and offline_mode.
func (mySQL) accessVariables(ctx context.Context, ss *session) (AccessState, error) {
	r, err := ss.queryRow(ctx, "read read_only and offline_mode", `SELECT @@GLOBAL.read_only AS read_only,
		@@GLOBAL.super_read_only AS super_read_only, @@GLOBAL.offline_mode AS offline_mode`)
	if err != nil {
		return AccessState{}, err
	}
	return AccessState{
		ReadOnly:      r.yes("read_only"),
		SuperReadOnly: r.yes("super_read_only"),
		OfflineMode:   r.yes("offline_mode"),
	}, r.err()
}

// OfflineLock keeps all clients from writing to a server. The I/O thread is stopped, super_read_only and
// offline_mode are on, and a dedicated session holds the global read lock, which blocks even a fully privileged
// user who promotes the server. The lock lasts until [OfflineLock.Undo], [OfflineLock.Release] or mysqld's exit.
//
// MariaDB has neither variable, so read_only is set and clients are disconnected instead. New clients can connect
// and read. The lock there is BACKUP STAGE BLOCK_COMMIT. With READ_ONLY ADMIN they can begin a write, but get no OK for
// it, unless it is an unlogged write to a MEMORY table, which no restart keeps.
type OfflineLock struct {
	server  *Server
	session *session    // holds the lock
	before  AccessState // what Undo restores
}

// setOffline turns on super_read_only and offline_mode. The parameter before holds the settings that the caller read
// earlier. A server that was read-only then and is writable now has been promoted, and must stay writable and online.
// The statements ensure that by taking their values from the current variables, instead of setting ON.
func (mySQL) setOffline(ctx context.Context, ss *session, before AccessState) error {
	setSuperReadOnly := "SET GLOBAL super_read_only = @@GLOBAL.read_only"
	if !before.ReadOnly {
		setSuperReadOnly = "SET GLOBAL super_read_only = ON"
	}
	return ss.run(ctx, changeTimeout,
		statement{what: "set super_read_only", text: setSuperReadOnly},
		statement{what: "set offline_mode", text: "SET GLOBAL offline_mode = @@GLOBAL.offline_mode OR @@GLOBAL.super_read_only"})
}

// isOffline reports whether both super_read_only and offline_mode are on in the given settings.
func (mySQL) isOffline(access AccessState) bool { return access.SuperReadOnly && access.OfflineMode }

// Check returns an error unless the session that holds the lock is alive, the server is still offline, and its I/O
// thread is still stopped.
func (l *OfflineLock) Check(ctx context.Context) error {
	now, err := l.session.accessState(ctx)
	if err != nil {
		return fmt.Errorf("check that mysqld is still offline: %w", err)
	}
	if !l.session.version.isOffline(now) || now.ReceiverRunning {
		return errors.New("check that mysqld is still offline: it was put back in service")
	}
	return nil
}

// Undo releases the global read lock, and restores the settings from before the server was taken offline.
func (l *OfflineLock) Undo(ctx context.Context) error {
	l.Release()
	return l.server.RestoreAccess(ctx, l.before)
}

// Release closes the session that holds the lock, and changes nothing else.
func (l *OfflineLock) Release() { l.session.disconnect() }

// RestoreAccess undoes the steps of [Server.TakeOffline] in reverse order. The parameter before holds the settings that
// the server had until then. A failed step does not stop the later ones.
//
// RestoreAccess only lifts restrictions such as offline_mode, and never turns one on. It starts no thread.
func (s *Server) RestoreAccess(ctx context.Context, before AccessState) error {
	ctx, cancel := context.WithTimeout(ctx, 5*changeTimeout)
	defer cancel()

	// The statements depend on the engine, which only a session knows.
	var statements []statement
	err := s.retryOnTimeout(ctx, func(ss *session) error {
		statements = ss.version.restoreAccessStatements(before)
		return nil
	})
	errs := []error{err}
	for _, stmt := range statements {
		errs = append(errs, s.retryOnTimeout(ctx, func(ss *session) error { return ss.run(ctx, changeTimeout, stmt) }))
	}
	return errors.Join(errs...)
}

// restoreAccessStatements returns the statements that turn off offline_mode, super_read_only and read_only. A variable
// is turned off only if it was off in the saved state (before).
func (mySQL) restoreAccessStatements(before AccessState) []statement {
	var statements []statement
	if !before.OfflineMode {
		statements = append(statements, statement{what: "restore offline_mode", text: "SET GLOBAL offline_mode = OFF"})
	}
	if !before.SuperReadOnly {
		statements = append(statements, statement{what: "restore super_read_only", text: "SET GLOBAL super_read_only = OFF"})
	}
	if !before.ReadOnly { // turning off super_read_only leaves read_only on
		statements = append(statements, statement{what: "restore read_only", text: "SET GLOBAL read_only = OFF"})
	}
	return statements
}

// retryOnTimeout calls the callback action in a session, and calls it again after each statement timeout, until ctx
// ends. A retry can succeed, because the cause may be an earlier timed-out statement that has not ended yet.
func (s *Server) retryOnTimeout(ctx context.Context, action func(*session) error) error {
	for {
		err := s.withSession(ctx, action)
		if err == nil || !errors.Is(err, ErrStatementTimeout) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// SetOfflineMode turns on MySQL's offline_mode, which disconnects clients and replicas and refuses new ones until
// mysqld restarts. Call it before a shutdown: MySQL 9.7 takes eight seconds longer to shut down while replicas are
// connected. MariaDB has no such delay and is left unchanged.
func (s *Server) SetOfflineMode(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		if ss.version.flavor != flavorMySQL {
			return nil
		}
		return ss.exec(ctx, changeTimeout, "set offline_mode", "SET GLOBAL offline_mode = ON")
	})
}
