package mysql

import (
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/sys/retry"
)

// offlineVariables make a server start read-only and offline. They include read_only because a persisted
// read_only=OFF, applied after super_read_only=ON, would turn that off again.
var offlineVariables = []string{"super_read_only", "read_only", "offline_mode"}

// Persisted holds the values of offlineVariables in mysqld-auto.cnf before [Server.PersistOfflineMode]. A nil value
// means that the variable was not persisted.
type Persisted map[string]*string

// PersistOfflineMode changes a temporary mysqld's mysqld-auto.cnf so that the next start is read-only and in offline_mode,
// and returns the previous values. mysqld rewrites the whole file for that, but keeps the other settings. That holds
// even if it was started with --persisted-globals-load=OFF, because it still reads the file (tested only on 9.7).
//
// It does nothing on MariaDB, where only option files can make a server start read-only: see [Server.WhyNotReadOnlyAtStart].
func (s *Server) PersistOfflineMode(ctx context.Context) (Persisted, error) {
	return inSandboxSession(ctx, s, "persist the offline settings", func(ss *session) (Persisted, error) {
		return ss.version.persistOffline(ctx, ss, func(Persisted) error { return nil })
	})
}

// PersistOfflineModeLive changes mysqld-auto.cnf so that the server's next start is read-only and offline. It is for a
// node's regular mysqld, not a temporary one. Before it changes anything, it calls save with the file's previous
// values. Like [Server.PersistOfflineMode], it does nothing on MariaDB.
func (s *Server) PersistOfflineModeLive(ctx context.Context, save func(before Persisted) error) error {
	return s.withSession(ctx, func(ss *session) error {
		_, err := ss.version.persistOffline(ctx, ss, save)
		return err
	})
}

// persistOffline makes MySQL's next start read-only and offline, by setting each of offlineVariables to ON in
// mysqld-auto.cnf. Before it changes anything, it calls save with their previous values in that file. It also returns
// those values.
func (mySQL) persistOffline(ctx context.Context, ss *session, save func(Persisted) error) (Persisted, error) {
	persisted, err := ss.persistedVariables(ctx)
	if err != nil {
		return nil, err
	}

	before := Persisted{}
	for _, name := range offlineVariables {
		before[name] = nil
		if value, ok := persisted[name]; ok {
			before[name] = &value
		}
	}
	if err := save(before); err != nil {
		return nil, err
	}

	for _, name := range offlineVariables {
		if err := ss.exec(ctx, changeTimeout, "persist "+name, "SET PERSIST_ONLY "+name+" = ON"); err != nil {
			return nil, err
		}
		persisted[name] = "ON"
	}

	// Verify that the file has the new values and has kept all others.
	now, err := ss.persistedVariables(ctx)
	if err != nil {
		return nil, err
	}
	for name, value := range persisted {
		if now[name] != value {
			return nil, fmt.Errorf("persist the offline settings: %s was %q in mysqld-auto.cnf and is %q now", name, value, now[name])
		}
	}
	return before, nil
}

// persistedVariables returns the variables in mysqld-auto.cnf, by name.
func (ss *session) persistedVariables(ctx context.Context) (map[string]string, error) {
	rows, err := ss.query(ctx, "read persisted variables",
		"SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM performance_schema.persisted_variables")
	if err != nil {
		return nil, err
	}
	variables := map[string]string{}
	for _, r := range rows {
		variables[r.text("name")] = r.text("value")
	}
	return variables, rows.err()
}

// ResetPersistedWritable removes read_only=OFF and super_read_only=OFF from mysqld-auto.cnf, so that they no longer
// make the server start writable. It returns the names of the variables that it has removed. The running server's
// values do not change. It is for MySQL only.
func (s *Server) ResetPersistedWritable(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) (reset []string, err error) {
		persisted, err := ss.persistedVariables(ctx)
		if err != nil {
			return nil, err
		}
		for _, name := range []string{"read_only", "super_read_only"} {
			if value, set := persisted[name]; !set || value == "ON" {
				continue
			}
			if err := ss.exec(ctx, changeTimeout, "reset persisted "+name, "RESET PERSIST IF EXISTS "+name); err != nil {
				return reset, err
			}
			reset = append(reset, name)
		}
		return reset, nil
	})
}

// BringOnline undoes [Server.PersistOfflineMode], and lets clients connect again. It writes the saved values, the parameter
// before, back to mysqld-auto.cnf. It turns offline_mode off, unless the parameter wasOffline is true. super_read_only
// is on afterwards, whatever was persisted. If the server has been made writable, BringOnline leaves it writable and
// returns an error. Nothing changes on MariaDB. An interrupted attempt is repeated, because a failure keeps clients out
// until an operator acts.
func (s *Server) BringOnline(ctx context.Context, before Persisted, wasOffline bool) error {
	const patience, interval = 5 * time.Second, 500 * time.Millisecond
	return retry.Until(ctx, patience, interval, func() (bool, error) {
		err := s.withSession(ctx, func(ss *session) error { return ss.version.bringOnline(ctx, ss, before, wasOffline) })
		return !IsInterrupted(err), err
	})
}

// bringOnline undoes persistOffline by writing the saved values (before) back to mysqld-auto.cnf. It also turns
// super_read_only on and, unless wasOffline is true, turns offline_mode off. A server that has been made writable stays
// writable, and the result is then an error.
func (mySQL) bringOnline(ctx context.Context, ss *session, before Persisted, wasOffline bool) error {
	for name := range before {
		if !slices.Contains(offlineVariables, name) {
			return fmt.Errorf("bring mysqld online: unexpected persisted variable %s", name)
		}
	}
	if err := ss.exec(ctx, changeTimeout, "set super_read_only", "SET GLOBAL super_read_only = @@GLOBAL.read_only"); err != nil {
		return err
	}

	for name, value := range before {
		text := "RESET PERSIST IF EXISTS " + name
		if value != nil {
			if *value != "ON" && *value != "OFF" {
				return fmt.Errorf("bring mysqld online: %s was persisted as %q", name, *value)
			}
			text = "SET PERSIST_ONLY " + name + " = " + *value
		}
		if err := ss.exec(ctx, changeTimeout, "restore persisted "+name, text); err != nil {
			return err
		}
	}

	if !wasOffline {
		if err := ss.exec(ctx, changeTimeout, "set offline_mode", "SET GLOBAL offline_mode = OFF"); err != nil {
			return err
		}
	}

	now, err := ss.accessState(ctx)
	if err != nil {
		return err
	}
	stuckOffline := now.OfflineMode && !wasOffline
	if !now.SuperReadOnly || stuckOffline {
		return fmt.Errorf("bring mysqld online: super_read_only is %t and offline_mode %t afterwards", now.SuperReadOnly, now.OfflineMode)
	}
	return nil
}

// ReadOnlySetting is the value and origin of super_read_only, or of read_only on MariaDB.
type ReadOnlySetting struct {
	On     bool   // the current value
	Source string // COMPILED, GLOBAL, EXPLICIT, COMMAND_LINE, PERSISTED, DYNAMIC …; CONFIG, COMMAND-LINE, SQL … on MariaDB
	Path   string // the option file, if one sets the variable
}

// ByOptionFile reports whether an option file or the command line makes the server start read-only. It is false
// for a value set at runtime, which hides what the files specify.
func (setting ReadOnlySetting) ByOptionFile() bool {
	switch setting.Source {
	case "GLOBAL", "SERVER", "EXPLICIT", "EXTRA", "USER", "COMMAND_LINE", // MySQL
		"CONFIG", "COMMAND-LINE": // MariaDB
		return setting.On
	}
	return false
}

// readOnlySetting reads the value of super_read_only (read_only on MariaDB), and where that value was set.
func (ss *session) readOnlySetting(ctx context.Context) (ReadOnlySetting, error) {
	r, err := ss.queryRow(ctx, "read the origin of read_only", ss.version.syntax().readOnlySetting)
	if err != nil {
		return ReadOnlySetting{}, err
	}
	return ReadOnlySetting{On: r.readOnly("value"), Source: r.text("source"), Path: r.text("path")}, r.err()
}

// WhyNotReadOnlyAtStart returns a one-line reason why this server, or a clone that replaces it, cannot be made to start
// read-only. It returns "" if there is none.
//
// For MySQL it is enough that the server loads mysqld-auto.cnf (see [Server.PersistOfflineMode]) or that an option file
// sets super_read_only. MariaDB depends on its option files alone.
//
// The reason can be wrong once SET GLOBAL has changed the read-only setting, because the server then no longer reports
// the value from its option files. The caller must therefore check those files itself.
func (s *Server) WhyNotReadOnlyAtStart(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) { return ss.version.whyNotReadOnlyAtStart(ctx, ss) })
}

// whyNotReadOnlyAtStart returns why MySQL cannot be made to start read-only. It returns "" if the server loads
// mysqld-auto.cnf at startup, or if an option file sets super_read_only. A server run with --no-defaults never loads
// mysqld-auto.cnf (MySQL 9.7 manual, "Persisted System Variables").
func (mySQL) whyNotReadOnlyAtStart(ctx context.Context, ss *session) (string, error) {
	r, err := ss.queryRow(ctx, "read persisted_globals_load", "SELECT @@GLOBAL.persisted_globals_load AS loads")
	if err != nil {
		return "", err
	}
	if r.yes("loads") || r.err() != nil {
		return "", r.err()
	}
	setting, err := ss.readOnlySetting(ctx)
	if err != nil || setting.ByOptionFile() {
		return "", err
	}
	return "persisted_globals_load is OFF, and no option file sets super_read_only=ON", nil
}
