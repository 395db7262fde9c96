package mysql

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/testtier"
)

// A binary log that was open when the server died is distinguished from a closed one, although resilver cannot decrypt
// its events.
func TestCleanlyClosedEncryptedBinlogIsRecognised(t *testing.T) {
	testtier.Integration(t)
	for engine, encrypting := range map[string]func(*testing.T) *node{"MySQL": encryptingMySQL, "MariaDB": encryptingMariaDB} {
		t.Run(engine, func(t *testing.T) {
			n := encrypting(t)
			base := n.queryValue(t, "SELECT @@GLOBAL.log_bin_basename")
			want := map[string]bool{}
			ends := func(closed bool, how func()) {
				logs, err := filepath.Glob(base + ".[0-9]*[0-9]")
				if err != nil || len(logs) == 0 {
					t.Fatal(logs, err)
				}
				want[logs[len(logs)-1]] = closed
				n.mustExec(t, fmt.Sprintf("CREATE DATABASE d%d", len(want)))
				how()
			}
			again := func(end func()) func() {
				return func() {
					end()
					if err := n.start(); err != nil {
						t.Fatal(err)
					}
				}
			}
			ends(true, func() { n.mustExec(t, "FLUSH BINARY LOGS") })
			ends(true, again(n.stop))
			ends(false, again(n.killProcess))
			ends(true, func() { n.mustExec(t, "SET GLOBAL binlog_checksum = NONE") })
			ends(true, func() { n.mustExec(t, "FLUSH BINARY LOGS") })
			ends(false, func() {})
			for path, want := range want {
				if err := rowlog.Origins(t.Context(), nil, path, func(rowlog.Origin) bool { return true }); !errors.Is(err, rowlog.ErrEncrypted) {
					t.Errorf("%s is not encrypted: %v", path, err)
				}
				closed, err := rowlog.ClosedCleanly(path)
				if !n.isMariaDB && errors.Is(err, rowlog.ErrEncrypted) {
					closed, err = n.server.BinlogClosedCleanly(t.Context(), filepath.Base(path))
				}
				if err != nil || closed != want {
					t.Errorf("%s: closed %t, %v", path, closed, err)
				}
			}
		})
	}
}

var encryptingNodes atomic.Int32

// encryptingNodeName returns a new name, because a node's directory outlives its test.
func encryptingNodeName() string { return fmt.Sprint("encrypts", encryptingNodes.Add(1)) }

// encryptingMariaDB starts a MariaDB server that encrypts its binary logs.
func encryptingMariaDB(t *testing.T) *node {
	t.Helper()
	keys := filepath.Join(lab.dir, "keys")
	if err := os.WriteFile(keys, []byte("1;"+strings.Repeat("5a", 32)+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	n := mariaNode(t, encryptingNodeName(), 9, "plugin_load_add=file_key_management", "file_key_management_filename="+keys, "encrypt_binlog=ON")
	if err := errors.Join(n.initMariaDBDatadir(), n.start()); err != nil {
		t.Fatal(err)
	}
	return n
}

// encryptingMySQL starts a MySQL server that encrypts its binary logs. A keyring is configured by files next to the
// binary and next to the component, so the server reaches both through symbolic links in its own directory.
func encryptingMySQL(t *testing.T) *node {
	t.Helper()
	n := startOwnMySQL(t, encryptingNodeName())
	plugins := n.queryValue(t, "SELECT @@GLOBAL.plugin_dir")
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", n.cmd.Process.Pid))
	argv := strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00")
	program := slices.IndexFunc(argv, func(word string) bool { return filepath.Base(word) == "mysqld" })
	if err != nil || program < 0 {
		t.Fatal(argv, err)
	}
	n.stop()
	err = errors.Join(os.Symlink(argv[program], n.dir+"/mysqld"),
		os.WriteFile(n.dir+"/mysqld.my", []byte(`{"components": "file://component_keyring_file"}`), 0o444),
		os.WriteFile(n.dir+"/component_keyring_file.cnf", fmt.Appendf(nil, `{"path": %q, "read_only": false}`, n.dir+"/keyring"), 0o444))
	for _, name := range []string{"component_keyring_file.so", "component_reference_cache.so", "mysql_clone.so", "auth_socket.so"} {
		err = errors.Join(err, os.Symlink(filepath.Join(plugins, name), filepath.Join(n.dir, name)))
	}
	argv[program] = n.dir + "/mysqld"
	argv = append(argv, "--plugin-dir="+n.dir, "--binlog-encryption=ON")
	n.program = func(...string) (*exec.Cmd, error) { return asServerUser(exec.Command(argv[0], argv[1:]...)), nil }
	if err := errors.Join(err, n.start()); err != nil {
		t.Fatal(err)
	}
	return n
}
