//go:build proof

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/backup/rehearsal"
)

// optionSecret is in the option files, and must appear nowhere else.
const optionSecret = "hunter2"

func findServer(t *testing.T, engine, series string) *lab.Server {
	t.Helper()
	server, err := lab.FindOrDownloadServer(t.Context(), engine, series, io.Discard)
	must(t, err)
	return server
}

// newerServer returns the target of a rehearsal. The lab has only one series of MySQL.
func newerServer(t *testing.T, engine string) *lab.Server {
	t.Helper()
	return findServer(t, engine, map[string]string{lab.MariaDB: "11.8"}[engine])
}

// withoutPlugins returns the binary of another installation of the server, which lacks these libraries.
func withoutPlugins(t *testing.T, c *lab.Cluster, server *lab.Server, libraries ...string) string {
	t.Helper()
	if server.Root == "" {
		t.Fatal("plugins can be left out only of an unpacked server: take the installed one off the PATH")
	}
	prefix := filepath.Join(c.Dir, "unpacked")
	runShell(t, c, c.Dir, fmt.Sprintf("mkdir -p %[1]s/lib/plugin && cp -r %[2]s %[1]s/bin && ln -s %[3]s/usr/share %[1]s && "+
		"cd %[1]s/lib/plugin && ln -s %[3]s/usr/lib/mysql/plugin/*.so . && rm %[4]s", prefix, filepath.Dir(server.Mysqld), server.Root, strings.Join(libraries, " ")))
	return filepath.Join(prefix, "bin", filepath.Base(server.Mysqld))
}

// addOptions appends to the node's option file. The running server does not see that.
func addOptions(t *testing.T, n *lab.Node, lines ...string) {
	t.Helper()
	must(t, os.WriteFile(n.OptionFile(), []byte(readFileOrError(n.OptionFile())+"\n"+strings.Join(lines, "\n")+"\n"), 0o644))
}

func rehearsalArgs(n *lab.Node, mysqld string, flags ...string) []string {
	return append([]string{"backup", "test", "--config", n.Config, "--mysqld", mysqld}, flags...)
}

func rehearsalDir(n *lab.Node) string { return n.Datadir + ".upgrade-test" }

// requireRehearsal runs a rehearsal, and checks that it has exactly these problems, each given as its kind and name.
func requireRehearsal(t *testing.T, n *lab.Node, mysqld string, flags []string, problems ...string) (report rehearsal.Report) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	stdout, stderr, code, err := n.RunResilverOutput(ctx, append(rehearsalArgs(n, mysqld, flags...), "-o", "json")...)
	t.Log(stderr, stdout)
	must(t, err)
	must(t, json.NewDecoder(strings.NewReader(stdout)).Decode(&report))

	if got, want := findingNames(report.Problems), slices.Sorted(slices.Values(problems)); !slices.Equal(got, want) || code != min(len(want), 1) {
		t.Errorf("exit code %d with the problems %q, want %q", code, got, want)
	}
	if strings.Contains(stdout+stderr, optionSecret) || exists(rehearsalDir(n)) {
		t.Errorf("the output has a password, or the copy is left (%t)", exists(rehearsalDir(n)))
	}
	return report
}

func findingNames(findings []rehearsal.Finding) (names []string) {
	for _, f := range findings {
		names = append(names, strings.TrimSpace(f.Kind+" "+f.Name))
	}
	slices.Sort(names)
	return names
}

func requireWarnings(t *testing.T, report rehearsal.Report, warnings ...string) {
	t.Helper()
	got := slices.DeleteFunc(findingNames(report.Warnings), func(name string) bool { return strings.HasPrefix(name, "default ") })
	if want := slices.Sorted(slices.Values(warnings)); !slices.Equal(got, want) {
		t.Errorf("the warnings are %q, want %q", got, want)
	}
}

func requireNotChecked(t *testing.T, report rehearsal.Report, text string) {
	t.Helper()
	if !strings.Contains(strings.Join(report.NotChecked, "\n"), text) {
		t.Errorf("%q is not among what was not checked: %q", text, report.NotChecked)
	}
}

// interrupt runs resilver until it has a temporary mysqld on dir with this argument, and then sends it the signal. It
// returns the directory of that mysqld in /tmp.
func interrupt(t *testing.T, c *lab.Cluster, dir, argument string, signal syscall.Signal, args ...string) (home string) {
	t.Helper()
	servers := func() (commands []string) {
		files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
		for _, file := range files {
			if text, _ := os.ReadFile(file); strings.Contains(string(text), "--datadir="+dir) {
				commands = append(commands, string(text))
			}
		}
		return commands
	}

	var output strings.Builder
	cmd := exec.CommandContext(t.Context(), c.ResilverBinary(), args...)
	cmd.Stdout, cmd.Stderr = &output, &output
	must(t, cmd.Start())
	for deadline := time.Now().Add(3 * time.Minute); home == "" && time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		for _, command := range servers() {
			if strings.Contains(command, optionSecret) {
				t.Fatalf("a password is among the arguments: %q", command)
			}
			if strings.Contains(command, argument) {
				home = serveHomePattern.FindString(command)
			}
		}
	}
	must(t, cmd.Process.Signal(signal))
	if err := cmd.Wait(); err == nil || home == "" {
		t.Fatalf("the command was not interrupted: %v\n%s", err, &output)
	}
	must(t, lab.WaitFor(t.Context(), time.Minute, "the temporary mysqld to exit", func(context.Context) (bool, string) {
		return len(servers()) == 0, fmt.Sprint(servers())
	}))
	return home
}

// harmlessObjects work on both series of MariaDB. The backup has them.
var harmlessObjects = []string{
	"USE shop",
	"CREATE TABLE `a?b'c\\d é` (id INT PRIMARY KEY)",
	"CREATE TABLE aria (id INT PRIMARY KEY) ENGINE = Aria",
	"CREATE TABLE isam (id INT PRIMARY KEY) ENGINE = MyISAM",
	"CREATE TABLE heap (id INT PRIMARY KEY) ENGINE = MEMORY",
	"CREATE SEQUENCE counter",
	"CREATE TABLE split (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 3",
	"CREATE TABLE versioned (id INT PRIMARY KEY, u UUID) WITH SYSTEM VERSIONING",
	"INSERT INTO versioned VALUES (1, UUID())",
	"CREATE VIEW `v?` AS SELECT * FROM aria",
	"CREATE TRIGGER audit BEFORE INSERT ON split FOR EACH ROW SET @a = '?'",
	"RENAME TABLE split TO parts",
	"CREATE PROCEDURE of_installed_plugin() SELECT @@query_response_time_stats",
	"CREATE PROCEDURE of_loaded_plugin() SELECT @@server_audit_logging",
	"CREATE USER shouted IDENTIFIED VIA ED25519 USING PASSWORD('abc')",
	"SET sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES'",
	`CREATE PROCEDURE "quoted"() SELECT "id", '\' FROM "aria"`,
	"SET sql_mode = 'ORACLE'",
	"CREATE PACKAGE pack AS PROCEDURE p; END",
	"CREATE PACKAGE BODY pack AS PROCEDURE p AS v INT; BEGIN NULL; END; END",
	"SET sql_mode = DEFAULT",
}

// requireRestoreByNewerServer checks that the server upgrades a backup, and replays to the primary's rows and collations.
func (c *restoreLab) requireRestoreByNewerServer(t *testing.T, mysqld string, flags ...string) {
	t.Helper()
	must(t, c.Node(1).ExecSQL(t.Context(), "INSERT INTO shop.orders VALUES (4)", "CREATE DATABASE later CHARACTER SET utf8mb4",
		"CREATE TABLE later.inherits (a VARCHAR(3) PRIMARY KEY, b VARCHAR(3) CHARACTER SET utf8mb3)",
		"CREATE TABLE later.names (a VARCHAR(3) PRIMARY KEY) CHARACTER SET utf8mb4"))
	c.awaitWindowAfter(t, time.Time{})

	query := "SELECT CONCAT((SELECT GROUP_CONCAT(id ORDER BY id) FROM shop.orders), GROUP_CONCAT(' ', COLLATION_NAME ORDER BY TABLE_NAME, COLUMN_NAME)) " +
		"FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'later'"
	want, err := c.Node(1).QueryValue(t.Context(), query)
	must(t, err)
	if got := queryRestored(t, c.Cluster, c.Node(2), query, append(flags, "--time", "latest", "--mysqld", mysqld)...); !strings.HasSuffix(got, want) {
		t.Errorf("the restore has %q, and the primary %q", got, want)
	}
}

func TestRehearsalOnMariaDB(t *testing.T) {
	newer := newerServer(t, lab.MariaDB)
	c := upForPointInTime(t, lab.Options{Engine: lab.MariaDB, Series: "10.11", MysqldOptions: []string{"plugin_load_add=auth_ed25519", "plugin_load_add=server_audit"}}, t.TempDir(), nil)
	db1, db2 := c.Node(1), c.Node(2)
	for _, n := range c.Nodes {
		must(t, n.ExecUnlogged(t.Context(), "INSTALL SONAME 'query_response_time'"))
	}
	must(t, db1.ExecSQL(t.Context(), harmlessObjects...))
	must(t, db1.ExecSQL(t.Context(), "CREATE TABLE shop.gone (id INT PRIMARY KEY)", "CREATE VIEW shop.stale AS SELECT * FROM shop.gone", "DROP TABLE shop.gone"))
	c.awaitReplicated(t)
	c.takeBackup(t)
	must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.isam VALUES (1)", "INSERT INTO shop.aria VALUES (1)"))
	c.awaitWindowAfter(t, time.Time{})
	pid := db2.PID(lab.Mysqld)

	ca := newDatabaseCA(t)
	cert, key := ca.issue(t, ca.dir, "server")
	runShell(t, c.Cluster, db2.Datadir, "cp -p "+cert+" cert.pem && cp -p "+key+" key.pem")
	addOptions(t, db2, "ssl_ca="+ca.file, "ssl_cert=cert.pem", "ssl_key=key.pem", `report_password="x --`+optionSecret+`"`, "loose_unknown="+optionSecret,
		"query_response_time_stats=ON", "max_prepared_stmt_count=0", "sql_mode=ANSI", "innodb_buffer_pool_size=400G")

	t.Run("Ctrl-C", func(t *testing.T) {
		home := interrupt(t, c.Cluster, rehearsalDir(db2), "--defaults-file=", syscall.SIGINT, rehearsalArgs(db2, newer.Mysqld)...)
		if exists(home) || exists(rehearsalDir(db2)) {
			t.Errorf("%s or the copy is left", home)
		}
	})

	t.Run("no problem after SIGKILL", func(t *testing.T) {
		home := interrupt(t, c.Cluster, rehearsalDir(db2), "--defaults-file=", syscall.SIGKILL, rehearsalArgs(db2, newer.Mysqld)...)
		report := requireRehearsal(t, db2, newer.Mysqld, nil)
		requireWarnings(t, report, "view shop.stale")
		if exists(home) || report.Transactions == nil || *report.Transactions != 2 || len(report.NotChecked) != 2 {
			t.Errorf("%s is left (%t), or not everything was checked", home, exists(home))
		}
	})

	t.Run("unusable binaries", func(t *testing.T) {
		requireResult(t, db2, 1, []string{"--mysqld", "no such file"}, rehearsalArgs(db2, filepath.Join(c.Dir, "missing"))...)
		requireResult(t, db2, 1, []string{"is MySQL"}, rehearsalArgs(db2, newerServer(t, lab.MySQL).Mysqld)...)
	})

	t.Run("restore", func(t *testing.T) { c.requireRestoreByNewerServer(t, newer.Mysqld) })

	t.Run("killed upgrade of a restore", func(t *testing.T) {
		dir := filepath.Join(c.Dir, "killed")
		args := []string{"restore", "--serve", "--config", db2.Config, "--to", dir}
		interrupt(t, c.Cluster, dir, "--skip-grant-tables", syscall.SIGKILL, append(args, "--mysqld", newer.Mysqld)...)
		requireResult(t, db2, 1, []string{"was upgraded to MariaDB 11.8", "is MariaDB 10.11"}, args...)

		output, stop := serveRestored(t, c.Cluster, db2, "--to", dir, "--mysqld", newer.Mysqld)
		defer stop()
		said := runPrinted(t, c.Cluster, c.Dir, output, "Browse the data:", "client.cnf", "client.cnf -e 'SELECT GROUP_CONCAT(id) FROM shop.orders'")
		if !strings.Contains(output, "Upgrading the restored data") || !strings.Contains(said, "1,2,3") {
			t.Errorf("the upgrade was not repeated, or the orders are %s", said)
		}
	})

	t.Run("all problems at once", func(t *testing.T) {
		const reserved = "vector" // since MariaDB 11.7
		must(t, db1.ExecSQL(t.Context(), "USE shop",
			"CREATE PROCEDURE reads_removed() SELECT @@max_tmp_tables",
			"CREATE PROCEDURE reserved() BEGIN DECLARE "+reserved+" INT; END",
			"CREATE TRIGGER reserved BEFORE INSERT ON aria FOR EACH ROW BEGIN DECLARE "+reserved+" INT; END",
			"CREATE EVENT reserved ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO BEGIN DECLARE "+reserved+" INT; END"))
		c.awaitReplicated(t)
		c.takeBackup(t)
		must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.isam VALUES (2)", "CREATE TABLE shop.rejected ("+reserved+" INT PRIMARY KEY)"))
		c.awaitWindowAfter(t, time.Time{})
		addOptions(t, db2, "max_tmp_tables=3", "innodb_change_buffering=none", "[mariadb-10.11]", "wait_timeout=100")

		report := requireRehearsal(t, db2, withoutPlugins(t, c.Cluster, newer, "auth_ed25519.so", "server_audit.so"), nil,
			"option max_tmp_tables", "replay", "plugin ed25519", "plugin SERVER_AUDIT", "account shouted@%", "procedure shop.of_loaded_plugin",
			"procedure shop.reads_removed", "procedure shop.reserved", "trigger shop.reserved", "event shop.reserved")
		requireWarnings(t, report, "option innodb_change_buffering", "option wait_timeout", "view shop.stale")
		requireNotChecked(t, report, "the archived transactions after that one")
	})

	_, listing := runResilver(t, db2, "backup", "list", "--config", db2.Config)
	if strings.Contains(listing, "WARNING") || db2.PID(lab.Mysqld) != pid {
		t.Errorf("mysqld was restarted, or something counts against a backup:\n%s", listing)
	}
	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
}

func TestRehearsalOnMySQL(t *testing.T) {
	server := newerServer(t, lab.MySQL)
	c := upForPointInTime(t, lab.Options{Engine: lab.MySQL, MysqldOptions: []string{"plugin_load_add=mysql_no_login.so", "plugin_load_add=connection_control.so"}}, t.TempDir(), nil)
	db1, db2 := c.Node(1), c.Node(2)
	for _, n := range c.Nodes {
		statements := []string{"INSTALL COMPONENT 'file://component_log_filter_dragnet'", "SET PERSIST connection_control_min_connection_delay = 1001"}
		if n == db1 {
			must(t, n.ExecSQL(t.Context(), statements...))
		} else {
			must(t, n.ExecUnlogged(t.Context(), statements...))
		}
	}
	must(t, db1.ExecSQL(t.Context(), "USE shop",
		"CREATE PROCEDURE of_plugin() SELECT @@connection_control_min_connection_delay",
		"CREATE TRIGGER audit BEFORE INSERT ON orders FOR EACH ROW SET @a = '?'",
		"CREATE VIEW threads AS SELECT NAME FROM performance_schema.threads",
		"CREATE USER locked IDENTIFIED WITH mysql_no_login"))
	c.awaitReplicated(t)
	c.takeBackup(t)
	c.commitAlone(t, "INSERT INTO shop.orders VALUES (4)")
	c.awaitWindowAfter(t, time.Time{})
	must(t, c.Stop(t.Context()))

	// The lab turns the X Plugin off, so its server cannot persist such a variable.
	persisted := filepath.Join(db2.Datadir, "mysqld-auto.cnf")
	must(t, os.WriteFile(persisted, []byte(strings.Replace(readFileOrError(persisted), "{", `{"more": {"mysqlx_max_connections": {"Value": "7"}}, `, 1)), 0o640))
	addOptions(t, db2, "password_history=3", "report_password="+optionSecret, `log_error_services="log_filter_internal; log_sink_json"`,
		`dragnet.log_error_filter_rules="IF prio > INFORMATION THEN drop."`)

	t.Run("no problem", func(t *testing.T) {
		report := requireRehearsal(t, db2, server.Mysqld, nil)
		requireWarnings(t, report)
		requireNotChecked(t, report, "begin with password")
		if report.Transactions == nil || *report.Transactions != 1 {
			t.Error("the archive was not replayed")
		}
	})

	t.Run("all problems at once, without an archive", func(t *testing.T) {
		runShell(t, c.Cluster, c.store, "rm -r binlogs-*")
		addOptions(t, db2, "query_cache_size=0", "innodb_flush_method="+optionSecret)
		report := requireRehearsal(t, db2, withoutPlugins(t, c.Cluster, server, "mysql_no_login.so", "connection_control.so", "component_log_filter_dragnet.so"), nil,
			"option query_cache_size", "option innodb_flush_method", "option dragnet.log_error_filter_rules", "option connection_control_min_connection_delay",
			"plugin CONNECTION_CONTROL", "plugin CONNECTION_CONTROL_FAILED_LOGIN_ATTEMPTS", "plugin mysql_no_login", "account locked@%", "procedure shop.of_plugin")
		requireNotChecked(t, report, "no binary log archive")
		for _, problem := range report.Problems {
			if problem.Name == "innodb_flush_method" && !strings.Contains(problem.Text, "rejects its value") {
				t.Errorf("a wrong value is reported as: %s", problem.Text)
			}
		}
	})

	t.Run("no backup", func(t *testing.T) {
		runShell(t, c.Cluster, c.store, "rm -r 2*")
		requireResult(t, db2, 1, []string{"resilver backup --follow"}, rehearsalArgs(db2, server.Mysqld)...)
	})
}

func TestRehearsalOfEncryptedData(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		identity, err := age.GenerateHybridIdentity()
		must(t, err)
		identityFile := filepath.Join(t.TempDir(), "identity")
		must(t, os.WriteFile(identityFile, []byte(identity.String()+"\n"), 0o600))
		flags := []string{"--identity", identityFile}

		c := upForPointInTime(t, lab.Options{Engine: engine, Encrypted: true, DataMB: 1}, t.TempDir(),
			map[string]string{"backup.age.recipients": "[" + identity.Recipient().String() + "]"})
		maker, err := c.NodeNamed(c.awaitWindowAfter(t, time.Time{}).Backups()[0].Node)
		must(t, err)
		defer watchKeyFile(t, maker)()
		mysqld := newerServer(t, engine).Mysqld

		requireResult(t, maker, 1, []string{"--identity FILE"}, rehearsalArgs(maker, mysqld)...)
		if root := newerServer(t, engine).Root; engine == lab.MySQL && root != "" { // of the wrapper scripts, only the node's own has a manifest
			code, said := runResilver(t, maker, rehearsalArgs(maker, mysqld, flags...)...)
			must(t, os.RemoveAll(serveHomePattern.FindString(said))) // a failed start keeps its log
			if code != 1 || !strings.Contains(said, "not a wrapper script") || strings.Contains(said, "PROBLEM") {
				t.Errorf("exit code %d: %s", code, said)
			}
			mysqld = maker.ServerCommand()[0]
			runShell(t, c.Cluster, filepath.Dir(filepath.Dir(mysqld)), "mkdir lib && ln -s ../plugin lib && ln -s "+root+"/usr/share .")
		}
		report := requireRehearsal(t, maker, mysqld, flags)
		requireWarnings(t, report)
		if report.Transactions == nil || strings.Contains(strings.Join(report.NotChecked, "\n"), "node's options") {
			t.Error("the archive or the node's options were not checked")
		}
		if engine == lab.MariaDB {
			c.requireRestoreByNewerServer(t, mysqld, flags...)
		}
	})
}
