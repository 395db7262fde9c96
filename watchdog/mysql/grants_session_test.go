package mysql

import (
	"errors"
	"slices"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// An older session shows a new privilege in SHOW GRANTS without having it. It would list no tables, and no error.
func TestNewPrivilegesTakeEffectAtOnce(t *testing.T) {
	testtier.Integration(t)
	for name, p := range map[string]*pair{"MySQL": &lab.pair, "MariaDB": mariaPair(t)} {
		for history, refusedBefore := range map[string]bool{"after a refusal": true, "on first use": false} {
			t.Run(name+" "+history, func(t *testing.T) {
				server, dropAccount := openWithPrivileges(t, p, sessionPrivileges[name])
				defer dropAccount()
				if refusedBefore {
					if _, _, err := server.ComparableTables(t.Context()); !errors.Is(err, ErrDenied) {
						t.Fatalf("without the privileges: %v", err)
					}
				}

				p.source.mustExec(t, "GRANT SELECT, REFERENCES ON *.* TO late@localhost")
				want := model.TableName{Schema: "t", Table: "a"}
				tables, _, err := server.ComparableTables(t.Context())
				if err != nil || !slices.ContainsFunc(tables, func(table model.TableSize) bool { return table.TableName == want }) {
					t.Errorf("listed %v, %v", tables, err)
				}
				if _, err := server.Checksums(t.Context(), model.ChecksumRequest{Ranges: []model.TableRange{{TableName: want}}}); err != nil {
					t.Error(err)
				}
			})
		}
	}
}

// sessionPrivileges are the privileges that every session of a Server needs, by engine.
var sessionPrivileges = map[string]string{"MySQL": "SYSTEM_VARIABLES_ADMIN", "MariaDB": "BINLOG ADMIN, BINLOG MONITOR"}

// openWithPrivileges creates the account late@localhost on the source, and returns a Server with idle connections of
// that account.
func openWithPrivileges(t *testing.T, p *pair, privileges string) (server *Server, dropAccount func()) {
	t.Helper()
	p.source.mustExec(t, "CREATE USER late@localhost", "GRANT "+privileges+" ON *.* TO late@localhost")
	server = openServer(t, Options{Socket: p.source.socket, User: "late"})
	fillPool(t, server)
	return server, func() { p.source.mustExec(t, "DROP USER late@localhost") }
}

// fillPool opens as many connections as the pool keeps idle.
func fillPool(t *testing.T, server *Server) {
	t.Helper()
	var sessions []*session
	for range idleSessions {
		ss, err := server.session(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		sessions = append(sessions, ss)
	}
	for _, ss := range sessions {
		ss.release()
	}
}

// A failover enables only the events that the sidecar could list.
func TestNewEventPrivilegeTakesEffectAtOnce(t *testing.T) {
	testtier.Integration(t)
	source := lab.source
	source.mustExec(t, "CREATE EVENT t.nightly ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO SELECT 1")
	defer source.mustExec(t, "DROP EVENT t.nightly")
	server, dropAccount := openWithPrivileges(t, &lab.pair, "SELECT, SYSTEM_VARIABLES_ADMIN")
	defer dropAccount()

	source.mustExec(t, "GRANT EVENT ON *.* TO late@localhost")
	settings, err := server.InheritedSettings(t.Context())
	if err != nil || !slices.Contains(settings.Events, state.Event{Schema: "t", Name: "nightly"}) {
		t.Errorf("listed %v, %v", settings.Events, err)
	}
}

// A failover chooses a replica by its semi-sync settings, even if the sidecar cannot open another connection there.
func TestSemiSyncSettingsAreReadWhileLoginsFail(t *testing.T) {
	testtier.Integration(t)
	source := lab.source
	source.mustExec(t, "INSTALL PLUGIN rpl_semi_sync_replica SONAME 'semisync_replica.so'")
	defer source.mustExec(t, "UNINSTALL PLUGIN rpl_semi_sync_replica")
	server, dropAccount := openWithPrivileges(t, &lab.pair, "SELECT, EVENT, SYSTEM_VARIABLES_ADMIN")
	defer dropAccount()

	source.mustExec(t, "ALTER USER late@localhost ACCOUNT LOCK")
	if settings, err := server.InheritedSettings(t.Context()); !settings.HasSemiSyncReplica {
		t.Errorf("read %+v, %v", settings, err)
	}
}

// A repaired table that seems to be gone is never compared with the primary's.
func TestHiddenTableIsNotTakenForDropped(t *testing.T) {
	testtier.Integration(t)
	for name, p := range map[string]*pair{"MySQL": &lab.pair, "MariaDB": mariaPair(t)} {
		t.Run(name, func(t *testing.T) {
			table := model.TableName{Schema: "t", Table: "a"}
			server, dropAccount := openWithPrivileges(t, p, "PROCESS, "+sessionPrivileges[name])
			defer dropAccount()
			tracked, err := server.TrackTables(t.Context(), []model.TableName{table})
			if err != nil {
				t.Fatal(err)
			}
			if found, _, err := server.FindTrackedTables(t.Context(), tracked); !errors.Is(err, ErrDenied) {
				t.Errorf("without REFERENCES: found %v, %v", found, err)
			}

			fillPool(t, server)
			p.source.mustExec(t, "GRANT REFERENCES ON *.* TO late@localhost")
			if found, _, err := server.FindTrackedTables(t.Context(), tracked); err != nil || !slices.Contains(found, table) {
				t.Errorf("with REFERENCES: found %v, %v", found, err)
			}
		})
	}
}
