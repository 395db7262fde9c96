package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// AccessState is how open a server is to writers, clients and its source: what
// CloseToClients changes, and Reopen restores.
type AccessState struct {
	ReadOnly        bool `json:"read_only"`
	SuperReadOnly   bool `json:"super_read_only"`
	OfflineMode     bool `json:"offline_mode"`
	ReceiverRunning bool `json:"receiver_running"`
}

// AccessState reads how open the server is. Read it, and write it down, before
// CloseToClients: a process that dies in between leaves a closed server.
func (s *Server) AccessState(ctx context.Context) (AccessState, error) {
	return in(ctx, s, func(ss *session) (AccessState, error) { return ss.accessState(ctx) })
}

func (ss *session) accessState(ctx context.Context) (AccessState, error) {
	o, err := ss.version.accessVariables(ctx, ss)
	if err != nil {
		return AccessState{}, err
	}
	rows, err := ss.status(ctx)
	if err != nil {
		return AccessState{}, err
	}
	for _, r := range rows { // connecting is running: it was started and will be again
		o.ReceiverRunning = o.ReceiverRunning || r.text("Replica_IO_Running") != "No"
	}
	return o, rows.err()
}

func (mySQL) accessVariables(ctx context.Context, ss *session) (AccessState, error) {
	r, err := ss.one(ctx, "read read_only and offline_mode", `SELECT @@GLOBAL.read_only AS read_only,
		@@GLOBAL.super_read_only AS super_read_only, @@GLOBAL.offline_mode AS offline_mode`)
	if err != nil {
		return AccessState{}, err
	}
	return AccessState{ReadOnly: r.yes("read_only"), SuperReadOnly: r.yes("super_read_only"), OfflineMode: r.yes("offline_mode")}, r.err()
}

// OfflineLock is a server that no client can write to: its receiver is stopped,
// super_read_only and offline_mode are on, and a session of its own holds the
// global read lock, behind which the write even of a promoter with every
// privilege waits. It ends with Undo, with Release, or with the server.
//
// MariaDB has neither of the two variables. There read_only is on, and the
// sessions of clients were ended; new ones may come, and read. The lock keeps
// writers out, also those with READ_ONLY ADMIN.
type OfflineLock struct {
	server *Server
	lock   *session
	before AccessState
}

// setOffline goes by what read_only says at that very moment, where it was on before: a
// server that was promoted since then stays as open as it is.
func (mySQL) setOffline(ctx context.Context, ss *session, before AccessState) error {
	super := "SET GLOBAL super_read_only = @@GLOBAL.read_only"
	if !before.ReadOnly {
		super = "SET GLOBAL super_read_only = ON"
	}
	return ss.run(ctx, changeTimeout,
		statement{what: "set super_read_only", text: super},
		statement{what: "set offline_mode", text: "SET GLOBAL offline_mode = @@GLOBAL.offline_mode OR @@GLOBAL.super_read_only"})
}

func (mySQL) isOffline(now AccessState) bool { return now.SuperReadOnly && now.OfflineMode }

// Check says whether the server is still closed: the lock's session lives and
// every variable is as it was set.
func (c *OfflineLock) Check(ctx context.Context) error {
	now, err := c.lock.accessState(ctx)
	if err != nil {
		return fmt.Errorf("check that mysqld is still offline: %w", err)
	}
	if !c.lock.version.isOffline(now) || now.ReceiverRunning {
		return errors.New("check that mysqld is still offline: it was put back in service")
	}
	return nil
}

// Undo gives the lock back and opens the server as far as it was open before.
func (c *OfflineLock) Undo(ctx context.Context) error {
	c.Release()
	return c.server.RestoreAccess(ctx, c.before)
}

// Release ends the session that holds the lock, and changes nothing else.
func (c *OfflineLock) Release() { c.lock.drop() }

// RestoreAccess makes the server as open as before says, in the reverse order of
// closing; what fails does not keep the rest from being tried. It never closes
// anything: what was opened in the meantime stays open, and the receiver of a
// server that was made writable, or has no source any more, is left alone. That
// server has been promoted.
func (s *Server) RestoreAccess(ctx context.Context, before AccessState) error {
	ctx, cancel := context.WithTimeout(ctx, 5*changeTimeout)
	defer cancel()
	var list []statement
	err := s.retryOnTimeout(ctx, func(ss *session) error { list = ss.version.restoreAccessStatements(before); return nil })
	errs := []error{err}
	for _, st := range list {
		errs = append(errs, s.retryOnTimeout(ctx, func(ss *session) error { return ss.run(ctx, changeTimeout, st) }))
	}
	if err != nil || !before.ReceiverRunning {
		return errors.Join(errs...)
	}
	now, err := s.wasPromoted(ctx)
	if err == nil && !now {
		err = s.retryOnTimeout(ctx, func(ss *session) error {
			return ss.exec(ctx, changeTimeout, "start the I/O thread", ss.version.words().startReceiver)
		})
	}
	return errors.Join(append(errs, err)...)
}

func (mySQL) restoreAccessStatements(before AccessState) []statement {
	var list []statement
	open := func(was bool, what, text string) {
		if !was {
			list = append(list, statement{what: what, text: text})
		}
	}
	open(before.OfflineMode, "restore offline_mode", "SET GLOBAL offline_mode = OFF")
	open(before.SuperReadOnly, "restore super_read_only", "SET GLOBAL super_read_only = OFF")
	open(before.ReadOnly, "restore read_only", "SET GLOBAL read_only = OFF") // super_read_only=OFF leaves it on
	return list
}

// wasPromoted says that the server was made writable, or lost its source.
func (s *Server) wasPromoted(ctx context.Context) (bool, error) {
	return in(ctx, s, func(ss *session) (bool, error) {
		now, err := ss.accessState(ctx)
		if err != nil {
			return false, err
		}
		rows, err := ss.status(ctx)
		return !now.ReadOnly || len(rows) == 0, err
	})
}

// retryOnTimeout tries what must not be left undone until ctx ends: a statement given
// up a moment ago may still be in its way.
func (s *Server) retryOnTimeout(ctx context.Context, act func(*session) error) error {
	for {
		err := s.with(ctx, act)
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

// SetOfflineMode ends the sessions of clients and replicas, and lets none in before the next start. It
// is for a server that is about to shut down: MySQL takes 8 s longer for that where replicas
// are attached (9.7). MariaDB does not, and is left as it is.
func (s *Server) SetOfflineMode(ctx context.Context) error {
	return s.with(ctx, func(ss *session) error {
		if ss.version.flavor != flavorMySQL {
			return nil
		}
		return ss.exec(ctx, changeTimeout, "set offline_mode", "SET GLOBAL offline_mode = ON")
	})
}

// PrepareShutdown keeps a shutdown from sending an OK to clients whose commits wait for a semi-sync ACK.
// It changes nothing on a server whose commits do not wait for replicas.
//
// MySQL turns semi-sync off as it shuts down, so its clients are disconnected first; drained reports
// that. MariaDB has no offline_mode. If its commits are stalled, the error is ErrCommitsWait and the
// caller must kill the process.
func (s *Server) PrepareShutdown(ctx context.Context) (drained bool, err error) {
	return in(ctx, s, func(ss *session) (bool, error) {
		if acks, err := ss.ackState(ctx); err != nil || !acks.active {
			return false, err
		}
		if ss.version.flavor == flavorMariaDB {
			return false, ss.checkCommitsNotStalled(ctx)
		}
		err := ss.exec(ctx, changeTimeout, "set offline_mode", "SET GLOBAL offline_mode = ON")
		if err == nil {
			err = ss.disconnectClients(ctx) // offline_mode spares accounts with CONNECTION_ADMIN
		}
		return err == nil, err
	})
}
