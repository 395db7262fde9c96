package donor

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/healing/clone/tool"
)

// TestHarmfulOptionFilesRefuseBackup covers options that omit data or change the stream.
func TestHarmfulOptionFilesRefuseBackup(t *testing.T) {
	dir := t.TempDir()
	file, live := filepath.Join(dir, "my.cnf"), replicaInfo(dir)
	live.Args = []string{"--defaults-file=" + file}
	lacks := func(dirs []string) string {
		return fmt.Sprint(checkMariabackup(t.Context(), &tool.Finder{Dirs: dirs}, live))
	}
	dirs := installToolScript(t, endlessScript)
	const none = "<nil>"
	for text, says := range map[string]string{
		"":                                  none,
		"[mysqld]\ndatadir=/x\nserver_id=3": none,
		"[mysqldump]\ncompress":             none,
		"[mariabackup]\nuser=backup\npassword=x\ntarget_dir=/backup\nstream=xbstream\nparallel=4\n[client]\nhost=db9": none,
		"[mariabackup]\ndatabases-exclude=mine":    "--databases-exclude",
		"[mariadb-backup]\ntables_exclude=^a[.]b$": "--tables-exclude",
		"[xtrabackup]\nloose-no-lock":              "--loose-no-lock",
		"[xtrabackup]\nfifo-streams=4":             "--fifo-streams",
		"[xtrabackup]\ndatadir=/x":                 none,
		"[client]\ncompress":                       "--compress",
		"[client-server]\nincremental-basedir=/x":  "--incremental-basedir",
		"[client-mariadb]\ndatabases=a b":          "--databases",
		"[mariabackup]\n!includedir " + dir + "/d": "--no-lock",
	} {
		writeScript(t, file, text+"\n")
		if strings.Contains(text, "!includedir") {
			if err := os.Mkdir(dir+"/d", 0o755); err != nil {
				t.Fatal(err)
			}
			writeScript(t, dir+"/d/b.cnf", "[mariabackup]\nno_lock\n")
		}
		if why := lacks(dirs); !strings.Contains(why, says) {
			t.Errorf("%q: %q, want %q", text, why, says)
		}
	}
	writeScript(t, file, "[mariabackup]\ndatabases=a\n")
	spoilt := newScriptDonor(t, endlessScript, nil)
	spoilt.server.info = live
	if _, err := spoilt.open(t.Context(), t); err == nil || !strings.Contains(err.Error(), "--databases ") {
		t.Errorf("a backup of some databases: %v", err)
	}
	live.Args = []string{"--defaults-file=" + dir + "/none"}
	if why := lacks(dirs); !strings.Contains(why, "read the backup tool's settings") {
		t.Errorf("no such file: %q", why)
	}
	if why := lacks(dirs[:1]); !strings.Contains(why, "my_print_defaults not found in") {
		t.Errorf("no program that reads the files: %q", why)
	}
	if why := lacks(nil); !strings.Contains(why, "mariadb-backup not found in") || !strings.Contains(why, "install it") {
		t.Errorf("no tool here: %q", why)
	}
}

func TestApplierIsRestartedIfOptionFileStopsIt(t *testing.T) {
	file := filepath.Join(t.TempDir(), "my.cnf")
	for _, c := range []struct {
		file     string
		args     []string
		restored int
	}{
		{"[mariabackup]\nsafe-slave-backup\n", nil, 1},
		{"[xtrabackup]\nloose_safe_slave_backup=1\n", nil, 1},
		{"", []string{"--loose-safe-slave-backup"}, 1},
		{"", []string{"--enable-safe-slave-backup"}, 1},
		{"[mysqld]\nserver_id=1\n", nil, 0},
	} {
		writeScript(t, file, c.file)
		d := newScriptDonor(t, endlessScript, func(o *Options) { o.Backups[tool.Mariabackup] = Settings{Args: c.args} })
		d.server.info.Args = []string{"--defaults-file=" + file}
		conn, err := d.open(t.Context(), t)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.CopyN(io.Discard, conn, 100<<10); err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
		t.Logf("it ended: %v", <-d.result)
		if d.server.restored != c.restored {
			t.Errorf("%q %v: restored %d times, want %d", c.file, c.args, d.server.restored, c.restored)
		}
	}
}

// TestBackupCommandLineComesFromDonorConfig checks that a request can only lower the thread count.
func TestBackupCommandLineComesFromDonorConfig(t *testing.T) {
	live := ServerInfo{Flavor: "mariadb", Socket: "/run/s", Datadir: "/d", Args: []string{"--defaults-file=/etc/my.cnf", "--port=1"}, IsReplica: true}
	own := Settings{Parallel: 4, Args: []string{"--throttle=50"}}
	got := backupArgv(tool.Mariabackup, "/b", own, live, 9)
	want := []string{"/b", "--defaults-file=/etc/my.cnf", "--backup", "--stream=mbstream", "--host=localhost", "--socket=/run/s", tool.OpenFilesOption(),
		"--datadir=/d", "--log-copy-interval=50", "--user=root", "--parallel=4", "--slave-info", "--throttle=50"}
	if !slices.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	live.IsReplica, live.Args = false, nil
	got = backupArgv(tool.Xtrabackup, "/x", own, live, 2)
	if want := []string{"/x", "--backup", "--stream=xbstream", "--host=localhost", "--socket=/run/s", tool.OpenFilesOption(),
		"--datadir=/d", "--loose-no-version-check", "--user=root", "--parallel=2", "--throttle=50"}; !slices.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	own = Settings{Parallel: 64}
	got = backupArgv(tool.Xtrabackup, "/x", own, live, 500)
	if want := []string{"/x", "--backup", "--stream=xbstream", "--host=localhost", "--socket=/run/s", tool.OpenFilesOption(),
		"--datadir=/d", "--loose-no-version-check", "--user=root", "--parallel=64"}; !slices.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestCheckArgs(t *testing.T) {
	if err := CheckArgs([]string{"--throttle=50", "--ftwrl-wait-timeout=60", "--safe_slave_backup", "--kill-long-queries-timeout=20", "--skip-ssl"}); err != nil {
		t.Error(err)
	}
	for _, bad := range []string{"", "-p", "-psecret", "--password secret", "--loose-password secret", "x", "--", "--password=x", "--pass=x", "--stream=tar", "--str=tar", "--backup", "--prepare",
		"--tables=t.*", "--tables_exclude=x", "--databases", "--incremental", "--inc", "--compress", "--skip-backup", "--no-lock", "--target-dir=/", "--mysqld-args",
		"--defaults-file=/x", "--host=db9", "--datadir=/x", "--history", "--log-copy-interval=1000", "--loose-stream=tar", "--encrypt=AES256", "--copy-back"} {
		if err := CheckArgs([]string{bad}); err == nil {
			t.Errorf("%q can be added", bad)
		}
	}
	for arg, want := range map[string]bool{"--safe-slave-backup": true, "--safe_slave_backup=1": true, "--throttle=1": false} {
		if stopsApplier([]string{arg}) != want {
			t.Error(arg)
		}
	}
}

func TestOptionFileIsTheFirstArgument(t *testing.T) {
	for args, want := range map[string]string{
		"--port=1": "",
		"--defaults-group-suffix=@a --defaults-file=/f --port=1": "--defaults-file=/f --defaults-group-suffix=@a",
		"--defaults-extra-file=/e --defaults-file=/f":            "--defaults-file=/f",
		"--defaults-group-suffix=@a --defaults-extra-file=/e":    "--defaults-extra-file=/e --defaults-group-suffix=@a",
		"--no-defaults --port=1":                                 "--no-defaults",
	} {
		if got := strings.Join(optionFileArgs(strings.Fields(args)), " "); got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}
