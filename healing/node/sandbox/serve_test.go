package sandbox

import (
	"database/sql"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/watchdog/mysql"
)

func (c maintenanceCase) serveOptions(t *testing.T) ServeOptions {
	t.Helper()
	o := ServeOptions{Flavor: detectEngine(c.options.Paths).flavor, CommandLine: c.options.CommandLine, Logger: c.options.Logger}
	o.CommandLine.Args, o.Paths = nil, c.options.Paths
	if o.Flavor == "mariadb" {
		_, base := findMariaDB(t)
		o.Paths = map[string]string{"basedir": base}
	}
	return o
}

func TestServedDataIsReadOnlyAndKeepsNoLogin(t *testing.T) {
	onBothEngines(t, func(t *testing.T, c maintenanceCase) {
		execInClone(t, c.options, c.root, "CREATE DATABASE shop", "CREATE TABLE shop.t (i INT PRIMARY KEY)", "INSERT INTO shop.t VALUES (7)", c.installValidation)
		served, err := Serve(t.Context(), c.serveOptions(t), c.options.Datadir)
		check(t, err)
		defer func() { _ = served.Kill() }()

		login, err := mysql.ReadClientOptions(served.ClientFile)
		check(t, err)
		db, err := sql.Open("mysql", login.User+":"+login.Password.Reveal()+"@unix("+login.Socket+")/")
		check(t, err)
		defer func() { _ = db.Close() }()
		var value, storedLogins int
		check(t, db.QueryRow("SELECT i, (SELECT COUNT(*) FROM mysql.user WHERE User = '"+login.User+"') FROM shop.t").Scan(&value, &storedLogins))
		if value != 7 || storedLogins != 0 {
			t.Errorf("value %d, %d stored logins", value, storedLogins)
		}
		for _, write := range []string{"DELETE FROM shop.t", "CREATE EVENT shop.e ON SCHEDULE EVERY 1 SECOND DO DO 0", "SET GLOBAL read_only = OFF"} {
			if _, err := db.Exec(write); err == nil {
				t.Errorf("%s succeeded", write)
			}
		}
		if n := countTCPListeners(t, served.child.PID); n != 0 {
			t.Errorf("it listens on %d TCP sockets", n)
		}
		for _, path := range []string{served.ClientFile, filepath.Dir(served.Socket())} {
			if info, err := os.Stat(path); err != nil || info.Mode()&0o077 != 0 {
				t.Errorf("other users may use %s: %v", path, err)
			}
		}

		check(t, db.Close())
		check(t, served.Stop(t.Context()))
		if _, err := os.Stat(served.home.path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is left: %v", served.home.path, err)
		}
	})
}

func TestKeyFileIsCheckedWithoutData(t *testing.T) {
	options, _ := stageMariaDBClone(t)
	o := maintenanceCase{options: options}.serveOptions(t)
	o.KeyFile = filepath.Join(t.TempDir(), "keyfile")

	check(t, os.WriteFile(o.KeyFile, []byte("1;"+strings.Repeat("ab", 32)+"\n"), 0o600))
	check(t, CheckKeyFile(t.Context(), o))

	check(t, os.WriteFile(o.KeyFile, []byte("2;"+strings.Repeat("ab", 32)+"\n"), 0o600))
	if err := CheckKeyFile(t.Context(), o); err == nil || !strings.Contains(err.Error(), o.KeyFile) {
		t.Errorf("a file without the key 1: %v", err)
	}
}

// TestWrongKeysAreNoticedAndDoNoHarm uses a plain redo log, with which MariaDB starts whatever its keys are.
func TestWrongKeysAreNoticedAndDoNoHarm(t *testing.T) {
	options, _ := stageMariaDBClone(t)
	right, wrong := filepath.Join(options.StagingArea, "right"), filepath.Join(options.StagingArea, "wrong")
	check(t, os.WriteFile(right, []byte("1;"+strings.Repeat("ab", 32)+"\n"), 0o644))
	check(t, os.WriteFile(wrong, []byte("1;"+strings.Repeat("cd", 32)+"\n"), 0o644))
	donor := bootMaria(t, options.Options, options.Datadir, "--plugin-load-add=file_key_management", "--file-key-management-filename="+right)
	donor.exec("CREATE DATABASE shop", "CREATE TABLE shop.t (i INT PRIMARY KEY) ENCRYPTED=YES", "INSERT INTO shop.t VALUES (7)", "SET GLOBAL innodb_fast_shutdown = 0")
	donor.shutdown()

	o := maintenanceCase{options: options}.serveOptions(t)
	o.KeyFile = wrong
	if _, err := Serve(t.Context(), o, options.Datadir); !errors.Is(err, ErrUnreadable) {
		t.Fatalf("with the wrong keys: %v", err)
	}
	o.KeyFile = right
	served, err := Serve(t.Context(), o, options.Datadir)
	check(t, err)
	check(t, served.Stop(t.Context()))
}
