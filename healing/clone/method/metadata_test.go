package method

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"resilver/healing/clone/tool"
	"resilver/watchdog/sys/asuser"
)

const (
	uuidA = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
	uuidB = "57b70f4e-20d3-11e5-a393-4a63946f7eac"
)

// infoDir returns a directory with the given files.
func infoDir(t *testing.T, files map[string]string) *asuser.Dir {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	root, err := asuser.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(root.Close)
	return root
}

// TestPositionComesFromInfoFiles checks that a clone without a valid xtrabackup_slave_info or xtrabackup_binlog_info is
// refused.
func TestPositionComesFromInfoFiles(t *testing.T) {
	const slave, binlog = "xtrabackup_slave_info", "xtrabackup_binlog_info"
	for name, c := range map[string]struct {
		tool  tool.Name
		files map[string]string
		want  string // empty: refused
		says  string // of the refusal
	}{
		"mariadb primary":             {tool.Mariabackup, map[string]string{binlog: "binlog.000002\t344\t0-1-2363\n"}, "0-1-2363", ""},
		"mariadb replica":             {tool.Mariabackup, map[string]string{slave: "SET GLOBAL gtid_slave_pos = '0-1-2363';\nCHANGE MASTER TO master_use_gtid = slave_pos;\n", binlog: "b.1\t4\t0-1-1\n"}, "0-1-2363", ""},
		"mariadb two domains":         {tool.Mariabackup, map[string]string{binlog: "b.000002\t344\t0-1-2363,1-7-3\n"}, "0-1-2363,1-7-3", ""},
		"mariadb newer names":         {tool.Mariabackup, map[string]string{"mariadb_backup_binlog_info": "b.000002\t344\t0-1-5"}, "0-1-5", ""},
		"mysql one line":              {tool.Xtrabackup, map[string]string{binlog: "binlog.000007\t3439\t" + uuidA + ":1-5\n"}, uuidA + ":1-5", ""},
		"mysql several lines":         {tool.Xtrabackup, map[string]string{binlog: "binlog.000007\t3439\t" + uuidA + ":1-5:7,\n" + uuidB + ":1-99\n"}, uuidA + ":1-5:7," + uuidB + ":1-99", ""},
		"mysql tagged":                {tool.Xtrabackup, map[string]string{binlog: "binlog.000007\t3439\t" + uuidA + ":1-5:blue:1-2\n"}, uuidA + ":1-5:blue:1-2", ""},
		"mysql both":                  {tool.Xtrabackup, map[string]string{slave: "CHANGE REPLICATION SOURCE TO SOURCE_LOG_FILE='b.1';\n", binlog: "b.7\t39\t" + uuidA + ":1-5\n"}, uuidA + ":1-5", ""},
		"mysql replica":               {tool.Xtrabackup, map[string]string{slave: "SET GLOBAL gtid_purged='" + uuidA + ":1-5,\n" + uuidB + ":1';\nCHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION=1;\n"}, uuidA + ":1-5," + uuidB + ":1", ""},
		"nothing":                     {tool.Mariabackup, nil, "", "neither"},
		"no gtid":                     {tool.Mariabackup, map[string]string{binlog: "binlog.000002\t344\n"}, "", "no GTID found"},
		"empty gtid":                  {tool.Xtrabackup, map[string]string{binlog: "binlog.000002\t344\t\n"}, "", "no GTID found"},
		"empty file":                  {tool.Mariabackup, map[string]string{binlog: ""}, "", "cannot parse"},
		"garbled":                     {tool.Mariabackup, map[string]string{binlog: "\x00\x01\x02"}, "", "cannot parse"},
		"position is no number":       {tool.Mariabackup, map[string]string{binlog: "b.1\tx\t0-1-1"}, "", "cannot parse"},
		"mysql's form at mariadb":     {tool.Mariabackup, map[string]string{binlog: "b.1\t4\t" + uuidA + ":1-5"}, "", "not a GTID position"},
		"mariadb's form at mysql":     {tool.Xtrabackup, map[string]string{binlog: "b.1\t4\t0-1-2363"}, "", "not a GTID set"},
		"domain twice":                {tool.Mariabackup, map[string]string{binlog: "b.1\t4\t0-1-2,0-2-3"}, "", "not a GTID position"},
		"an injection":                {tool.Mariabackup, map[string]string{binlog: "b.1\t4\t0-1-2'; DROP DATABASE x; --"}, "", "not a GTID position"},
		"replica by file":             {tool.Mariabackup, map[string]string{slave: "CHANGE MASTER TO MASTER_LOG_FILE='b.1', MASTER_LOG_POS=4;\n", binlog: "b.1\t4\t0-1-2"}, "", "does not use GTID replication"},
		"replica with empty position": {tool.Mariabackup, map[string]string{slave: "SET GLOBAL gtid_slave_pos = '';\n", binlog: "b.1\t4\t0-1-2"}, "", "not a GTID position"},
		"two sources":                 {tool.Mariabackup, map[string]string{slave: "SET GLOBAL gtid_slave_pos = '0-1-2';\nSET GLOBAL gtid_slave_pos = '1-1-2';\n"}, "", "several sources"},
	} {
		t.Run(name, func(t *testing.T) {
			got, replicated, err := readPosition(infoDir(t, c.files), c.tool)
			if got != c.want || replicated != (c.want != "" && c.files[slave] != "" && name != "mysql both") || (err == nil) != (c.want != "") || err != nil && !strings.Contains(err.Error(), c.says) {
				t.Errorf("%q, %v", got, err)
			}
		})
	}
}

// TestPositionIsReadOnlyFromRegularFiles matters because the clone's owner can replace the info files with anything.
func TestPositionIsReadOnlyFromRegularFiles(t *testing.T) {
	dir := t.TempDir()
	root, err := asuser.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	name := filepath.Join(dir, "xtrabackup_binlog_info")
	for what, mk := range map[string]func() error{
		"a pipe":      func() error { return syscall.Mkfifo(name, 0o600) },
		"a directory": func() error { return os.Mkdir(name, 0o700) },
		"a link out":  func() error { return os.Symlink("/etc/hostname", name) },
	} {
		if err := mk(); err != nil {
			t.Fatal(err)
		}
		if set, _, err := readPosition(root, tool.Mariabackup); err == nil {
			t.Errorf("%s: %q", what, set)
		}
		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
}

// TestCheckpointsAcceptOnlyFullBackups covers both names of a prepared backup, MariaDB's log-applied and Percona's
// full-prepared.
func TestCheckpointsAcceptOnlyFullBackups(t *testing.T) {
	const rest = "\nfrom_lsn = 0\nto_lsn = 44404\nlast_lsn = 46956\nrecover_binlog_info = 0\n"
	for text, want := range map[string]string{
		"backup_type = full-backuped" + rest:                                        typeBackup,
		"backup_type = log-applied" + rest:                                          typeApplied,
		"backup_type = full-prepared" + rest + "flushed_lsn = 1\nredo_memory = 0\n": typePrepared,
		"":                                 "",
		"backup_type = full-backuped":      "",
		"backup_type = incremental" + rest: "",
		"backup_type = log-applied\nfrom_lsn = 5\nto_lsn = 7\nlast_lsn = 7\n": "",
		"backup_type = log-applied\nfrom_lsn = 0\nto_lsn = 7\nlast_lsn = 6\n": "",
		"backup_type = log-applied\nfrom_lsn = 0\nto_lsn = 0\nlast_lsn = 0\n": "",
		"backup_type = log-applied\nbackup_type = full-prepared" + rest:       "",
		"backup_type = log-applied\nnonsense" + rest:                          "",
	} {
		got, err := parseCheckpoints(text)
		if err != nil {
			got.backupType = ""
		}
		if got.backupType != want {
			t.Errorf("%q: %q, %v", text, got.backupType, err)
		}
	}
	c, err := readCheckpoints(infoDir(t, map[string]string{"mariadb_backup_checkpoints": "backup_type = log-applied" + rest}))
	if err != nil || c.toLSN != 44404 || c.lastLSN != 46956 {
		t.Errorf("%+v, %v", c, err)
	}
	if _, err := readCheckpoints(infoDir(t, nil)); err == nil {
		t.Error("no file, no error")
	}
}
