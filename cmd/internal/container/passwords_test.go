package container

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/internal/clustersecret"
	"resilver/cmd/resilver-lab/lab"
	"resilver/config"
	"resilver/healing/clone/tool"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/testtier"
)

// newAccessibleDir returns a directory that mysqld's user can enter, and a server that runs as that user.
func newAccessibleDir(t *testing.T) (string, *server) {
	t.Helper()
	dir := t.TempDir()
	must(t, os.Chmod(filepath.Dir(dir), 0o755))
	must(t, os.Chmod(dir, 0o755))
	s := &server{flavor: flavorMariaDB, CommandLine: sandbox.CommandLine{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}}
	if s.UID == 0 {
		s.UID, s.GID = testServerUID, testServerUID
	}
	return dir, s
}

// TestFilePrivilegeRevealsNoPassword checks that an account with the FILE privilege finds no password in a real
// server's init file, environment or logs, both after its first start and after a crash. It uses MariaDB, whose binary
// log has statements verbatim, with a password validation plugin.
func TestFilePrivilegeRevealsNoPassword(t *testing.T) {
	testtier.Integration(t)
	real, err := lab.FindOrDownloadServer(t.Context(), lab.MariaDB, "", t.Output())
	must(t, err)
	dir, s := newAccessibleDir(t)
	s.Prefix, s.datadir, s.socket = []string{real.Mysqld}, filepath.Join(dir, "data"), filepath.Join(dir, "data", "s")
	must(t, s.grantDirectory(s.datadir, 0o750, nil))
	small := []string{"--no-defaults", "--datadir=" + s.datadir, "--tmpdir=" + s.datadir, "--innodb-log-file-size=4M", "--innodb-buffer-pool-size=8M"}
	_, err = tool.Command{Argv: append([]string{filepath.Join(filepath.Dir(real.Mysqld), "mariadb-install-db")}, append(small, "--skip-test-db")...), UID: s.UID, GID: s.GID}.Output(t.Context(), time.Minute)
	must(t, err)
	s.Args = append(small[1:], "--socket="+s.socket, "--pid-file=pid", "--log-error=error.log", "--skip-networking", "--log-bin=binlog", "--server-id=1",
		"--plugin-dir="+filepath.Join(real.Root, "/usr/lib/mysql/plugin"), "--plugin-load-add=simple_password_check")

	const password = "Hidden-0f-" // the prefix of all passwords
	cfg := config.Default()
	cfg.MySQL.PasswordFile, cfg.MySQL.Replication.User, cfg.MySQL.Replication.PasswordFile = filepath.Join(dir, "sidecar"), clustersecret.ReplicationUser, filepath.Join(dir, "replica")
	for _, path := range []string{cfg.MySQL.PasswordFile, cfg.MySQL.Replication.PasswordFile} {
		must(t, os.WriteFile(path, []byte(password+filepath.Base(path)), 0o600))
	}
	environ := []string{"MARIADB_ROOT_PASSWORD=" + password + "root", "MYSQL_USER=app", "MYSQL_PASSWORD=" + password + "app", "MYSQL_PWD=" + password + "client", entrypointVariable + "=none"}
	statements, err := s.accountStatements(cfg, boot.PhaseBootstrapped, lookupIn(environ))
	must(t, err)
	text, err := joinStatements(statements)
	must(t, err)
	command := s.command("")
	command[1], command[len(command)-1] = "--no-defaults", fmt.Sprint("--user=", s.UID) // ignore this host's option files and mysql user
	as, err := service.CredentialFromUserOption(command)
	must(t, err)
	manager := service.Supervised{Socket: filepath.Join(dir, "supervise")}
	supervisor, err := service.NewSupervisor(service.SupervisorOptions{Command: command, Credential: as, Env: withoutPasswords(environ), Socket: manager.Socket,
		Guard: func(context.Context) error { return nil }, Stdin: func() string { return text }, StopTimeout: time.Minute, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	must(t, err)
	ended := make(chan error, 1)
	go func() { ended <- supervisor.Run(t.Context()) }()
	t.Cleanup(func() { must(t, <-ended) })

	db, err := sql.Open("mysql", "root:"+password+"root@unix("+s.socket+")/")
	must(t, err)
	defer func() { _ = db.Close() }()
	db.SetMaxIdleConns(0) // no connection may survive a restart of the server
	for range 2 {
		var apps, strict int
		var initFile string
		if err := retry.Until(t.Context(), time.Minute, 50*time.Millisecond, func() (bool, error) {
			err := db.QueryRowContext(t.Context(), "SELECT (SELECT COUNT(*) FROM mysql.user WHERE user='app'), @@strict_password_validation, @@init_file").Scan(&apps, &strict, &initFile)
			return err == nil, err
		}); err != nil || apps != 1 || strict != 1 {
			log, _ := os.ReadFile(filepath.Join(s.datadir, "error.log"))
			t.Fatalf("%d accounts were made, strict_password_validation=%d: %v\n%s", apps, strict, err, log)
		}
		must(t, execAll(t, db, "DROP USER app", "CREATE OR REPLACE DATABASE x", "CREATE TABLE x.found (line LONGBLOB) ENGINE=MyISAM"))
		for _, path := range []string{initFile, s.datadir + "/binlog.000001", s.datadir + "/error.log"} {
			var found int
			must(t, execAll(t, db, "TRUNCATE x.found"))
			if err := execAll(t, db, "SET STATEMENT sql_log_bin=0 FOR LOAD DATA INFILE '"+path+"' IGNORE INTO TABLE x.found CHARACTER SET binary FIELDS TERMINATED BY 'never' ESCAPED BY ''"); err != nil && path != initFile {
				t.Errorf("%s: %v", path, err)
			}
			must(t, db.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM x.found WHERE INSTR(line, ?)", password).Scan(&found))
			if found > 0 {
				t.Errorf("%s has a password", path)
			}
		}
		status, err := manager.Status(t.Context())
		must(t, err)
		if has, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", status.PID)); !strings.Contains(string(has), "MYSQL_USER=app") || strings.Contains(string(has), password) {
			t.Errorf("its environment is %q, %v", has, err)
		}
		born, err := proc.RecordOf(status.PID)
		must(t, err)
		_, err = born.Identity().KillAndWait()
		must(t, err)
	}
}

func execAll(t *testing.T, db *sql.DB, statements ...string) error {
	t.Helper()
	for _, statement := range statements {
		if _, err := db.ExecContext(t.Context(), statement); err != nil {
			return err
		}
	}
	return nil
}

func TestOnlyReadableSecretsCauseWarnings(t *testing.T) {
	dir, s := newAccessibleDir(t)
	must(t, os.WriteFile(dir+"/open", nil, 0o444))
	must(t, os.WriteFile(dir+"/closed", nil, 0))
	var log strings.Builder
	n := &node{server: s, opts: Options{Logger: slog.New(slog.NewTextHandler(&log, nil)), Environ: []string{"MYSQL_ROOT_PASSWORD_FILE=" + dir + "/open",
		"RESILVER_SECRET_FILE=" + dir + "/open", "MYSQL_PASSWORD_FILE=" + dir + "/closed", "MYSQL_DATABASE_FILE=" + dir + "/open", "MYSQL_PWD=/"}}}
	n.warnAboutReadableSecrets(t.Context())
	if said := log.String(); strings.Count(said, "\n") != 2 || !strings.Contains(said, "MYSQL_ROOT_PASSWORD_FILE") || !strings.Contains(said, "RESILVER_SECRET_FILE") {
		t.Errorf("the log says\n%s", said)
	}
}
