package sandbox

import (
	"database/sql"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"resilver/watchdog/mysql"
)

// extensionsCase describes the plugins and similar entries of this node and of a donor.
type extensionsCase struct {
	user          string
	options       string   // option file lines that keep a server without the plugins from starting
	installLocal  []string // statements that create this node's extensions
	installDonors []string // statements that replace them with the donor's
	kept          []string // the expected TestStartResult.KeptExtensions
	functions     int      // the expected number of loadable functions, including those that only the donor has
}

// execInClone starts the clone unchanged, runs the statements in it, and returns its extensions afterwards.
func execInClone(t *testing.T, o TestStartOptions, user string, list ...string) mysql.Extensions {
	t.Helper()
	o.Extensions = nil
	s, err := StartOnClone(t.Context(), o.Options, o.Datadir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Kill() })
	db, err := sql.Open("mysql", user+"@unix("+s.Socket()+")/")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	db.SetMaxOpenConns(1) // one session for all
	list = append([]string{"SET SESSION sql_log_bin = 0"}, list...)
	for _, text := range list {
		if _, err := db.ExecContext(t.Context(), text); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
	}
	asked, err := o.Connect(s.Socket())
	if err != nil {
		t.Fatal(err)
	}
	own, err := asked.Extensions(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := asked.Disconnect(); err != nil {
		t.Error(err)
	}
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	return own
}

// checkKeepsLocalExtensions checks that a test-start replaces the donor's extensions in a clone with this node's.
func checkKeepsLocalExtensions(t *testing.T, o TestStartOptions, live string, c extensionsCase) {
	t.Helper()
	own := execInClone(t, o, c.user, c.installLocal...)
	execInClone(t, o, c.user, c.installDonors...)
	f, err := os.OpenFile(filepath.Join(live, "my.cnf"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteString(c.options); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	o.Extensions = own
	got, err := TestStart(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(got.KeptExtensions, c.kept) || len(got.DifferingTables) > 0 {
		t.Errorf("kept %q, not %q", got.KeptExtensions, got.DifferingTables)
	}
	if left, err := filepath.Glob(filepath.Join(o.StagingArea, workDirName, "*", initFileName)); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
	// The next boot is the live server's.
	now := execInClone(t, o, c.user, "SELECT 1")
	if _, foreign := own.Compare(now); len(foreign) > 0 || len(now["func"]) != c.functions {
		t.Errorf("%v differ: %v, want %v and %d functions", foreign, now, own, c.functions)
	}
}

func TestMySQLCloneGetsLocalExtensions(t *testing.T) {
	o, live := stageMySQLClone(t)
	o.ReportedGTIDs = uuidA + ":1-4"
	checkKeepsLocalExtensions(t, o, live, extensionsCase{
		user:    "root",
		options: "rpl-semi-sync-replica-enabled=ON\nloose-validate_password.policy=LOW\n",
		installLocal: []string{
			"INSTALL PLUGIN rpl_semi_sync_replica SONAME 'semisync_replica.so'",
			"INSTALL PLUGIN auth_socket SONAME 'auth_socket.so'",
			"INSTALL COMPONENT 'file://component_validate_password'",
			"CREATE FUNCTION service_get_read_locks RETURNS INTEGER SONAME 'locking_service.so'",
			"INSERT INTO mysql.plugin VALUES ('gone', 'no_such_library.so')",
			"DO asynchronous_connection_failover_add_source('', '127.0.1.9', 3306, '', 50)",
			`CREATE SERVER far FOREIGN DATA WRAPPER mysql OPTIONS (USER 'u', PASSWORD 'it''s \\ a "secret"', HOST '127.0.0.1')`,
		},
		installDonors: []string{
			"DROP FUNCTION service_get_read_locks", "CREATE FUNCTION service_release_locks RETURNS INTEGER SONAME 'locking_service.so'",
			"UNINSTALL PLUGIN rpl_semi_sync_replica", "UNINSTALL COMPONENT 'file://component_validate_password'",
			"DELETE FROM mysql.plugin WHERE name = 'gone'", "DROP SERVER far",
			"DO asynchronous_connection_failover_delete_source('', '127.0.1.9', 3306, '')",
			"INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'",
			"INSTALL COMPONENT 'file://component_log_sink_json'",
		},
		kept: []string{"component file://component_validate_password", "failover source 127.0.1.9", "foreign server far", "function service_get_read_locks",
			"plugin auth_socket", "plugin gone", "plugin rpl_semi_sync_replica"},
		functions: 2,
	})
}

func TestMariaDBCloneGetsLocalExtensions(t *testing.T) {
	o, live := stageMariaDBClone(t)
	o.ReportedGTIDs, o.DonorExecuted = "0-1-1", "0-1-1"
	checkKeepsLocalExtensions(t, o, live, extensionsCase{
		user:    whoami(t),
		options: "simple_password_check_minimal_length=9\n",
		installLocal: []string{
			"INSTALL SONAME 'simple_password_check'", "INSTALL SONAME 'locales'", "CREATE FUNCTION ed25519_password RETURNS STRING SONAME 'auth_ed25519.so'",
			"INSERT INTO mysql.plugin VALUES ('gone', 'no_such_library.so')",
			`CREATE SERVER far FOREIGN DATA WRAPPER mysql OPTIONS (USER 'u', PASSWORD 'it''s \\ a "secret"', HOST '127.0.0.1')`,
		},
		installDonors: []string{"DROP FUNCTION ed25519_password", "UNINSTALL SONAME 'simple_password_check'", "DELETE FROM mysql.plugin WHERE name = 'gone'", "DROP SERVER far", "INSTALL SONAME 'query_response_time'"},
		kept:          []string{"foreign server far", "function ed25519_password", "plugin LOCALES", "plugin gone", "plugin simple_password_check"},
		functions:     1,
	})
}
