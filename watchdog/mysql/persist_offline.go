package mysql

import (
	"context"
	"fmt"
	"slices"
)

// offlineVariables are what keeps a freshly started server closed. read_only
// is among them because a persisted read_only=OFF, applied after
// super_read_only=ON, would turn that off too.
var offlineVariables = []string{"super_read_only", "read_only", "offline_mode"}

// Persisted is what mysqld-auto.cnf said of the closing variables before
// PersistOffline: nil where it said nothing.
type Persisted map[string]*string

// PersistOffline makes a private server's mysqld-auto.cnf start the server
// closed the next time, and returns what it said before. Other settings in
// the file are kept, also by a server that was started with
// --persisted-globals-load=OFF (tried on 9.7: it reads the file all the same).
// MariaDB has no such file, and nothing is done: there only the option files
// can close a server that starts; see StartsReadOnly.
func (s *Server) PersistOffline(ctx context.Context) (Persisted, error) {
	return inPrivate(ctx, s, "persist the offline settings", func(ss *session) (Persisted, error) {
		return ss.version.persistOffline(ctx, ss, func(Persisted) error { return nil })
	})
}

// PersistOfflineLive is PersistOffline for the live server, once note has what the file said before.
func (s *Server) PersistOfflineLive(ctx context.Context, note func(before Persisted) error) error {
	return s.with(ctx, func(ss *session) error {
		_, err := ss.version.persistOffline(ctx, ss, note)
		return err
	})
}

func (mySQL) persistOffline(ctx context.Context, ss *session, note func(Persisted) error) (Persisted, error) {
	all, err := ss.persisted(ctx)
	if err != nil {
		return nil, err
	}
	before := Persisted{}
	for _, name := range offlineVariables {
		before[name] = nil
		if v, ok := all[name]; ok {
			before[name] = &v
		}
	}
	if err := note(before); err != nil {
		return nil, err
	}
	for _, name := range offlineVariables {
		if err := ss.exec(ctx, changeTimeout, "persist "+name, "SET PERSIST_ONLY "+name+" = ON"); err != nil {
			return nil, err
		}
		all[name] = "ON"
	}
	now, err := ss.persisted(ctx)
	if err != nil {
		return nil, err
	}
	for name, v := range all {
		if now[name] != v {
			return nil, fmt.Errorf("persist the offline settings: %s was %q in mysqld-auto.cnf and is %q now", name, v, now[name])
		}
	}
	return before, nil
}

func (ss *session) persisted(ctx context.Context) (map[string]string, error) {
	rows, err := ss.query(ctx, "read persisted variables",
		"SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM performance_schema.persisted_variables")
	if err != nil {
		return nil, err
	}
	out := map[string]string{}
	for _, r := range rows {
		out[r.text("name")] = r.text("value")
	}
	return out, rows.err()
}

// ResetPersistedWritable undoes SET PERSIST read_only=OFF and super_read_only=OFF for the next
// start, and returns the variables that it has reset. The running values stay. For MySQL only.
func (s *Server) ResetPersistedWritable(ctx context.Context) ([]string, error) {
	return in(ctx, s, func(ss *session) (reset []string, err error) {
		all, err := ss.persisted(ctx)
		if err != nil {
			return nil, err
		}
		for _, name := range []string{"read_only", "super_read_only"} {
			if value, set := all[name]; !set || value == "ON" {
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

// BringOnline lets clients in again and puts mysqld-auto.cnf back to what
// it said before PersistOffline. super_read_only is on afterwards, whatever was
// persisted; wasOffline leaves offline_mode as it is. On MariaDB there is nothing
// to open. A server that was made writable is an error, and stays so.
func (s *Server) BringOnline(ctx context.Context, before Persisted, wasOffline bool) error {
	return s.with(ctx, func(ss *session) error { return ss.version.bringOnline(ctx, ss, before, wasOffline) })
}

func (mySQL) bringOnline(ctx context.Context, ss *session, before Persisted, wasOffline bool) error {
	for name := range before {
		if !slices.Contains(offlineVariables, name) {
			return fmt.Errorf("bring mysqld online: unexpected persisted variable %s", name)
		}
	}
	if err := ss.exec(ctx, changeTimeout, "set super_read_only", "SET GLOBAL super_read_only = @@GLOBAL.read_only"); err != nil {
		return err
	}
	for name, v := range before {
		text := "RESET PERSIST IF EXISTS " + name
		if v != nil {
			if *v != "ON" && *v != "OFF" {
				return fmt.Errorf("bring mysqld online: %s was persisted as %q", name, *v)
			}
			text = "SET PERSIST_ONLY " + name + " = " + *v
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
	if !now.SuperReadOnly || now.OfflineMode && !wasOffline {
		return fmt.Errorf("bring mysqld online: super_read_only is %t and offline_mode %t afterwards", now.SuperReadOnly, now.OfflineMode)
	}
	return nil
}

// ReadOnlySetting is where the server has its super_read_only from; on MariaDB its
// read_only.
type ReadOnlySetting struct {
	On     bool   // now
	Source string // COMPILED, GLOBAL, EXPLICIT, COMMAND_LINE, PERSISTED, DYNAMIC …; CONFIG, COMMAND-LINE, SQL … on MariaDB
	Path   string // the option file, where one says it
}

// ByOptionFile says that the server's next start will be read-only too, by an
// option file or its command line. A value set at run time hides what the
// files say, so it does not count.
func (p ReadOnlySetting) ByOptionFile() bool {
	switch p.Source {
	case "GLOBAL", "SERVER", "EXPLICIT", "EXTRA", "USER", "COMMAND_LINE", // MySQL
		"CONFIG", "COMMAND-LINE": // MariaDB
		return p.On
	}
	return false
}

func (ss *session) readOnlySetting(ctx context.Context) (ReadOnlySetting, error) {
	r, err := ss.one(ctx, "read the origin of read_only", ss.version.words().readOnlySetting)
	if err != nil {
		return ReadOnlySetting{}, err
	}
	return ReadOnlySetting{On: r.readOnly("value"), Source: r.text("source"), Path: r.text("path")}, r.err()
}

// StartsReadOnly says in one line what keeps this server, or a copy that takes
// its place, from coming up closed to writers the next time; empty where
// nothing does. MySQL is closed by its option files or by mysqld-auto.cnf
// (PersistOffline), so it is enough that it reads that file. MariaDB is closed
// by its option files alone. Where a statement has set the variable, the server does
// not tell what they say: ask them before this counts.
func (s *Server) StartsReadOnly(ctx context.Context) (string, error) {
	return in(ctx, s, func(ss *session) (string, error) { return ss.version.startsReadOnly(ctx, ss) })
}

// startsReadOnly asks first whether the server reads mysqld-auto.cnf when it
// starts. One that is run with --no-defaults does not either way (MySQL 9.7
// manual, "Persisted System Variables").
func (mySQL) startsReadOnly(ctx context.Context, ss *session) (string, error) {
	r, err := ss.one(ctx, "read persisted_globals_load", "SELECT @@GLOBAL.persisted_globals_load AS loads")
	if err != nil {
		return "", err
	}
	if r.yes("loads") || r.err() != nil {
		return "", r.err()
	}
	p, err := ss.readOnlySetting(ctx)
	if err != nil || p.ByOptionFile() {
		return "", err
	}
	return "persisted_globals_load is OFF, and no option file sets super_read_only=ON", nil
}
