//go:build proof

package sandbox

import (
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql"
	"resilver/watchdog/series"
	"resilver/watchdog/sys/testport"
)

func (c maintenanceCase) flavor() string { return detectEngine(c.options.Paths).flavor }

// copyOfClone returns the options for a copy of the clone, under another name in the staging area.
func (c maintenanceCase) copyOfClone(t *testing.T, name string) TestStartOptions {
	t.Helper()
	o := c.options
	o.Datadir = filepath.Join(o.StagingArea, name)
	check(t, exec.Command("cp", "-a", c.options.Datadir, o.Datadir).Run())
	return o
}

func connectAsSidecar(o Options) func(string) (*mysql.Server, error) {
	return func(socket string) (*mysql.Server, error) {
		return mysql.Open(mysql.Options{Socket: socket, User: "side", Password: secret.New("live"), Timeout: 20 * time.Second, Logger: o.Logger})
	}
}

// liveAccounts returns resilver's accounts as the sidecar reads them on another server, which has weak passwords.
func (c maintenanceCase) liveAccounts(t *testing.T) []mysql.AccountDefinition {
	t.Helper()
	live := c.copyOfClone(t, "live")
	version, err := VersionOf(t.Context(), live.CommandLine)
	check(t, err)
	statements, err := mysql.Grants(mysql.GrantsOptions{Flavor: c.flavor(), Version: VersionNumber(version),
		Account: mysql.AccountSidecar, Name: "side", Password: secret.New("live")})
	check(t, err)
	statements = append(statements, "CREATE USER repl@'%' IDENTIFIED BY 'live'", "CREATE USER repl@'10.1.%' REQUIRE SUBJECT '/CN=it''s'",
		"CREATE ROLE outer_role, inner_role", "GRANT inner_role TO outer_role", "GRANT outer_role TO repl@'%'",
		"CREATE DATABASE later", "CREATE TABLE later.t (i INT PRIMARY KEY)", "GRANT SELECT (i) ON later.t TO repl@'%'",
		"GRANT SELECT ON shop.* TO inner_role", "GRANT SELECT ON shop.* TO side@localhost")
	if c.flavor() == "mysql" {
		statements = append(statements, "SET DEFAULT ROLE outer_role TO repl@'%'", "ALTER USER repl@'%' IDENTIFIED BY 'next' RETAIN CURRENT PASSWORD")
	} else {
		statements = append(statements, "SET DEFAULT ROLE outer_role FOR repl@'%'")
	}
	execInClone(t, live, c.root, statements...)

	server, err := StartOnClone(t.Context(), live.Options, live.Datadir)
	check(t, err)
	defer func() { _ = server.Kill() }()
	db, err := connectAsSidecar(live.Options)(server.Socket())
	check(t, err)
	defer func() { _ = db.Disconnect() }()
	accounts, err := db.AccountDefinitions(t.Context(), []string{"side", "repl", "absent", ""})
	check(t, err)
	if len(accounts) != 5 {
		t.Fatalf("accounts: %v", accounts)
	}
	return accounts
}

func TestRestoreReplacesAccounts(t *testing.T) {
	onBothEngines(t, func(t *testing.T, c maintenanceCase) {
		accounts := c.liveAccounts(t)
		execInClone(t, c.options, c.root, "CREATE DATABASE shop", "CREATE TABLE shop.t (i INT PRIMARY KEY)", "INSERT INTO shop.t VALUES (7)",
			"CREATE USER side@localhost IDENTIFIED BY 'old'", "ALTER USER side@localhost PASSWORD EXPIRE", "ALTER USER side@localhost ACCOUNT LOCK",
			"CREATE USER repl@localhost IDENTIFIED BY 'old'", "CREATE USER side@elsewhere", "GRANT ALL ON *.* TO side@elsewhere, side@localhost",
			"CREATE DEFINER = side@localhost VIEW shop.v AS SELECT i FROM shop.t", "CREATE DEFINER = side@elsewhere VIEW shop.w AS SELECT i FROM shop.t",
			c.installValidation)
		backup, err := TestStart(t.Context(), c.options)
		check(t, err)

		o := c.options
		o.ReportedGTIDs, o.DonorExecuted, o.Connect = "", "", connectAsSidecar(o.Options)
		o.CommandLine.Args = append(slices.Clone(o.CommandLine.Args), "--loose-password-history=3", "--loose-password-require-current=ON",
			"--autocommit=0", "--sql-mode=ANSI,NO_BACKSLASH_ESCAPES,TRADITIONAL", "--default-time-zone=+05:00")
		marker := map[string]string{"mysql": uuidB + ":1", "mariadb": "0-7-2000000000"}[c.flavor()]

		other := o
		other.Datadir = c.copyOfClone(t, "other").Datadir
		other.Restore = &Restore{Executed: backup.Executed + "0", Marker: marker, Accounts: accounts}
		if _, err := TestStart(t.Context(), other); err == nil || !strings.Contains(err.Error(), "its manifest says") {
			t.Errorf("data that differs from its manifest: %v", err)
		}

		o.Restore = &Restore{Executed: backup.Executed, Marker: marker, Accounts: accounts}
		result, err := TestStart(t.Context(), o)
		check(t, err)
		if want := backup.Executed + "," + marker; result.Executed != want {
			t.Errorf("executed %s, want %s", result.Executed, want)
		}

		server, err := StartOnClone(t.Context(), c.options.Options, o.Datadir)
		check(t, err)
		defer func() { _ = server.Kill() }()
		db, err := sql.Open("mysql", "repl:live@unix("+server.Socket()+")/")
		check(t, err)
		defer func() { _ = db.Close() }()
		var sum int
		check(t, db.QueryRow("SELECT v.i + w.i FROM shop.v, shop.w").Scan(&sum))
	})
}

// networkServer is an ordinary server that listens on loopback.
type networkServer struct {
	*mariaDBServer // its methods work on both engines
	port           int
}

func (c maintenanceCase) boot(t *testing.T, datadir string, serverID int) networkServer {
	t.Helper()
	line, port := c.options.CommandLine, testport.Port(t)
	m := &mariaDBServer{t: t, socket: datadir + ".sock"}
	args := []string{"--no-defaults", "--datadir=" + datadir, "--socket=" + m.socket, "--log-error=" + datadir + ".err", "--tmpdir=" + datadir,
		"--bind-address=127.0.0.1", fmt.Sprint("--port=", port), fmt.Sprint("--server-id=", serverID), "--innodb-buffer-pool-size=32M",
		"--log-bin=db1-bin", "--log-bin-index=other.index", "--performance-schema=OFF", "--skip-name-resolve"}
	if c.flavor() == "mysql" {
		args = append(args, "--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--mysqlx=OFF", "--persisted-globals-load=OFF", "--secure-file-priv=NULL")
		args = append(args, c.options.minimalOptions()[1:]...)
	} else {
		_, base := findMariaDB(t)
		args = append(args, "--basedir="+base)
	}

	m.cmd = exec.Command(line.Prefix[0], args...)
	m.cmd.Dir = "/"
	runtime.LockOSThread() // Pdeathsig fires when the forking thread exits
	t.Cleanup(runtime.UnlockOSThread)
	m.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Credential: line.credential()}
	var err error
	m.db, err = sql.Open("mysql", c.root+"@unix("+m.socket+")/")
	check(t, err)
	check(t, m.cmd.Start())
	t.Cleanup(m.kill)
	eventually(t, 2*time.Minute, "boot of "+datadir, func() bool { return ProbeSocket(t.Context(), m.socket) })
	return networkServer{m, port}
}

// replicateAt gives the replica a GTID set and points it at source. It returns the receiver's error, or "" once
// the replica has the database "after".
func (c maintenanceCase) replicateAt(t *testing.T, replica, source networkServer, gtids string) (failure string) {
	t.Helper()
	if c.flavor() == "mysql" {
		reset := series.FirstSupported("mysql", VersionNumber(replica.read("SELECT VERSION()")), "RESET BINARY LOGS AND GTIDS", "RESET MASTER")
		replica.exec("STOP REPLICA", "RESET REPLICA ALL", "DROP DATABASE IF EXISTS after", reset, "SET GLOBAL gtid_purged = '"+gtids+"'",
			fmt.Sprintf("CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT=%d, SOURCE_USER='repl', SOURCE_SSL=0, SOURCE_AUTO_POSITION=1", source.port))
	} else {
		replica.exec("STOP REPLICA", "RESET REPLICA ALL", "DROP DATABASE IF EXISTS after", "RESET MASTER", "SET GLOBAL gtid_slave_pos = '"+gtids+"'",
			fmt.Sprintf("CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT=%d, MASTER_USER='repl', MASTER_SSL=0, MASTER_USE_GTID=slave_pos", source.port))
	}
	replica.exec("START REPLICA")

	eventually(t, 30*time.Second, "replication from "+gtids, func() bool {
		rows, err := replica.db.Query("SHOW REPLICA STATUS")
		check(t, err)
		defer func() { _ = rows.Close() }()
		columns, _ := rows.Columns()
		cells := make([]any, len(columns))
		for i := range cells {
			cells[i] = new(any)
		}
		cells[slices.Index(columns, "Last_IO_Error")] = &failure
		rows.Next()
		check(t, rows.Scan(cells...))
		check(t, rows.Err())
		return failure != "" || replica.read("SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name = 'after'") == "1"
	})
	return failure
}

func TestRestoreMarkerRefusesOldReplicas(t *testing.T) {
	onBothEngines(t, func(t *testing.T, c maintenanceCase) {
		c.options.ReportedGTIDs = uuidA + ":1-40"
		marker, next := uuidB+":1", uuidB+":2"
		refused := []string{"", uuidA + ":1-39", uuidA + ":1-40", uuidA + ":1-41"}
		if c.flavor() == "mariadb" {
			c.options.ReportedGTIDs, c.options.DonorExecuted = "0-1-40", "0-1-40,0-3-9"
			marker, next = "0-7-2000000000", "0-7-2000000001"
			refused = []string{"", "0-3-9", "0-1-39", "0-1-40", "0-1-41", "0-3-41", "0-7-41", "0-9-41"}
			c.options.Paths["log_bin_basename"], c.options.Paths["log_bin_index"] = "/logs/maker-bin", ""
		}
		replicaDir := c.copyOfClone(t, "replica").Datadir
		execInClone(t, c.options, c.root, "CREATE USER repl@'127.0.0.1'", "GRANT REPLICATION SLAVE ON *.* TO repl@'127.0.0.1'")
		backup, err := TestStart(t.Context(), c.options)
		check(t, err)

		o := c.options
		if c.flavor() == "mariadb" {
			o.Paths["log_bin_basename"], o.Paths["log_bin_index"] = "/logs/db1-bin", "/logs/other.index"
		} else {
			check(t, os.WriteFile(o.Datadir+"/auto.cnf", []byte("[auto]\nserver-uuid="+uuidB+"\n"), 0o600))
		}
		o.ReportedGTIDs, o.DonorExecuted, o.Restore = "", "", &Restore{Executed: backup.Executed, Marker: marker}
		restored, err := TestStart(t.Context(), o)
		check(t, err)
		if left, _ := filepath.Glob(o.Datadir + "/maker-bin*"); len(left) > 0 {
			t.Errorf("the backup's binary logs are left: %v", left)
		}

		// A later clone of the restored server keeps the marker.
		clone := c.copyOfClone(t, "clone")
		position, err := gtidset.Parse(restored.Executed)
		check(t, err)
		clone.ReportedGTIDs, clone.DonorExecuted = position.Position().String(), restored.Executed
		if cloned, err := TestStart(t.Context(), clone); err != nil || cloned.Executed != restored.Executed {
			t.Errorf("a later clone has %s, %v; want %s", cloned.Executed, err, restored.Executed)
		}

		replica := c.boot(t, replicaDir, 20)
		checkRefusals := func(when string, source networkServer) {
			for _, gtids := range refused {
				if failure := c.replicateAt(t, replica, source, gtids); !strings.Contains(failure, "fatal error 1236") {
					t.Errorf("%s: a replica at %q gets %q, want error 1236", when, gtids, failure)
				}
			}
		}
		source := c.boot(t, o.Datadir, 7)
		checkRefusals("before the first write", source)
		source.exec("CREATE DATABASE after")
		if added, err := gtidset.Subtract(source.read(c.executed), restored.Executed); err != nil || added != next {
			t.Errorf("the next transaction is %s, %v; want %s", added, err, next)
		}

		source.kill()
		source = c.boot(t, o.Datadir, 7)
		checkRefusals("after a crash", source)
		if failure := c.replicateAt(t, replica, source, clone.ReportedGTIDs); failure != "" {
			t.Errorf("a replica with the marker gets %q", failure)
		}
	})
}
