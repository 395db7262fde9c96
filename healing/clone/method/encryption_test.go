package method_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/keystore"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
)

// marker is the content of rows that no file may show.
const marker = "a-row-that-must-stay-encrypted"

// filesContaining returns the files below dir that contain text.
func filesContaining(t *testing.T, dir, text string) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		if bytes.Contains(data, []byte(text)) {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// createSidecarAccount creates an account that may read all tables.
func (s *testServer) createSidecarAccount() {
	s.t.Helper()
	grants, err := mysql.Grants(mysql.GrantsOptions{
		Flavor: "mysql", Version: s.version(), Account: mysql.AccountSidecar, Name: "resilver", OSUser: currentUserName(s.t), Checksum: true,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.exec(grants...)
}

// findKeys returns the keys that the server's configuration names.
func (s *testServer) findKeys(flavor, pluginDir string) (keystore.Keys, error) {
	s.t.Helper()
	options, err := sandbox.ReadOptionFiles(s.t.Context(), s.commandLine())
	if err != nil {
		s.t.Fatal(err)
	}
	return keystore.Find(keystore.Server{Flavor: flavor, Datadir: s.data, PluginDir: pluginDir, Options: sandbox.ParseOptions(options)})
}

// wrappedServer matches the server's path in the script that starts a fetched server.
var wrappedServer = regexp.MustCompile(`"([^"]*/mysqld)" "\$@"`)

// newKeyringServer prepares a MySQL server with a keyring in DIR/keys. MySQL reads its manifest next to argv[0], and the
// keyring's configuration from plugin_dir, so the server gets links in directories of its own.
func newKeyringServer(t *testing.T) *testServer {
	t.Helper()
	s := newTestServer(t, "plugin_dir=DIR/plugins", "binlog_encryption=ON")
	for _, dir := range []string{"/bin", "/plugins", "/keys"} {
		mkdir(t, s.dir+dir)
	}

	server, libs := findMysqld(t)
	link := s.dir + "/bin/mysqld"
	s.prefix = []string{link}
	script, _ := os.ReadFile(server)
	if match := wrappedServer.FindSubmatch(script); match != nil {
		server = string(match[1])
		s.prefix = []string{link + ".sh"}
		write(t, s.prefix[0], strings.Replace(string(script), server, link, 1))
	}
	err := os.Symlink(server, link)

	pluginDir := "/usr/lib/mysql/plugin"
	for _, option := range libs {
		if dir, found := strings.CutPrefix(option, "plugin-dir="); found {
			pluginDir = dir
		}
	}
	plugins, _ := filepath.Glob(pluginDir + "/*.so")
	for _, plugin := range plugins {
		err = errors.Join(err, os.Symlink(plugin, s.dir+"/plugins/"+filepath.Base(plugin)))
	}
	if err != nil {
		t.Fatal(err)
	}

	write(t, s.dir+"/bin/"+keystore.ManifestName, `{"components": "file://component_keyring_file"}`)
	write(t, s.dir+"/plugins/"+keystore.KeyringConfigName, `{"path": "`+s.dir+`/keys/keyring", "read_only": false}`)
	s.start().createSidecarAccount()
	return s
}

func TestEncryptedCloneUsesTheNodesCurrentMasterKey(t *testing.T) {
	source, node := newKeyringServer(t), newKeyringServer(t)
	cloneGrants, err := mysql.Grants(mysql.GrantsOptions{Flavor: "mysql", Account: mysql.AccountClone, Name: "resilver_clone", OSUser: cloneUser(t)})
	if err != nil {
		t.Fatal(err)
	}
	source.exec(cloneGrants...)
	source.exec("SET GLOBAL innodb_redo_log_encrypt=ON", "SET GLOBAL innodb_undo_log_encrypt=ON", "CREATE DATABASE d",
		"CREATE TABLE d.rows (id INT PRIMARY KEY, v VARCHAR(99)) ENCRYPTION='Y' PARTITION BY HASH (id) PARTITIONS 2",
		"CREATE TABLE d.discarded (id INT PRIMARY KEY)", "ALTER TABLE d.discarded DISCARD TABLESPACE",
		"INSERT INTO d.rows VALUES (1, '"+marker+"'), (2, '"+marker+"')", "UPDATE d.rows SET v = CONCAT(v, id)")

	// The node has never encrypted a table, and is read-only. It then gets three keys.
	node.exec("SET GLOBAL super_read_only=ON")
	if keys, err := node.findKeys("mysql", node.dir+"/plugins"); err != nil || !keys.MasterKey.IsZero() {
		t.Fatalf("a new server has %+v, %v", keys, err)
	}
	db := node.sidecar(t, node.socket)
	defer func() { _ = db.Disconnect() }()
	if name, err := db.KeyStore(t.Context()); name != keystore.KeyringFile {
		t.Errorf("the key store is %q, %v", name, err)
	}
	const state = "SELECT CONCAT(@@super_read_only, @@gtid_executed)"
	before := node.read(state)
	for range 3 {
		if err := db.RotateMasterKey(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if after := node.read(state); after != before {
		t.Errorf("super_read_only and the GTIDs changed from %s to %s", before, after)
	}
	keys, err := node.findKeys("mysql", node.dir+"/plugins")
	if want := (keystore.MasterKey{UUID: node.read("SELECT @@server_uuid"), Number: 3}); err != nil || keys.MasterKey != want {
		t.Fatalf("the master key is %s, want %s: %v", keys.MasterKey, want, err)
	}
	keyringBefore := fileHashes(t, node.dir+"/keys")

	area := mkdir(t, node.data+".resilver")
	installTemplate(t, area, node.read("SELECT VERSION()"))
	job := method.Job{StagingArea: area, CloneDir: area + "/new", CommandLine: node.commandLine(), Paths: node.paths(t), Keys: keys, Tunnel: source.tunnel(cloneUser(t))}
	if _, err := newClone(t, time.Minute).Stage(t.Context(), job, func(int64, int64) {}); err != nil {
		t.Fatal(err)
	}

	// The clone has no auto.cnf, so it starts with a server_uuid for which the keyring has no key.
	write(t, job.CloneDir+"/mysqld-auto.cnf", `{"Version": 2, "mysql_dynamic_variables": {`+
		`"innodb_redo_log_encrypt": {"Value": "ON", "Metadata": {"Host": "", "User": "", "Timestamp": 1}},`+
		`"innodb_undo_log_encrypt": {"Value": "ON", "Metadata": {"Host": "", "User": "", "Timestamp": 1}}}}`)
	chownToOwner(t, job.CloneDir+"/mysqld-auto.cnf")
	_, err = sandbox.TestStart(t.Context(), sandbox.TestStartOptions{
		Options: sandbox.Options{CommandLine: job.CommandLine, Paths: job.Paths, StagingArea: area, BootTimeout: time.Minute, Logger: logger(t)},
		Datadir: job.CloneDir, DonorExecuted: source.read("SELECT @@GLOBAL.gtid_executed"),
		Connect: func(socket string) (*mysql.Server, error) { return node.sidecar(t, socket), nil },
		CheckSchema: func(ctx context.Context, db *mysql.Server) error {
			settings, err := db.Variables(ctx, "innodb_redo_log_encrypt", "innodb_undo_log_encrypt")
			if settings["innodb_redo_log_encrypt"] != "ON" || settings["innodb_undo_log_encrypt"] != "ON" {
				t.Errorf("the test-start ignores the persisted encryption: %v", settings)
			}
			return err
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	if now := fileHashes(t, node.dir+"/keys"); !maps.Equal(now, keyringBefore) {
		t.Errorf("the live keyring changed from %v to %v", keyringBefore, now)
	}
	if found := filesContaining(t, area, marker); len(found) > 0 {
		t.Errorf("rows are in plain text in %v", found)
	}
	if found := filesContaining(t, area, `"data_id"`); len(found) > 0 {
		t.Errorf("keyrings are left: %v", found)
	}
	clone := keystore.Server{Flavor: "mysql", Datadir: job.CloneDir, PluginDir: node.dir + "/plugins"}
	if got, err := keystore.Find(clone); err != nil || got.MasterKey != keys.MasterKey {
		t.Errorf("the clone uses %s, want %s: %v", got.MasterKey, keys.MasterKey, err)
	}

	clone.PluginDir = source.dir + "/plugins"
	if _, err := keystore.Find(clone); err == nil || !strings.Contains(err.Error(), "lacks the key "+keys.MasterKey.String()) {
		t.Errorf("with the donor's keyring: %v", err)
	}
}

// newKeyFileServer prepares a MariaDB server whose key file has these keys. Each is the digit that its key repeats, by
// ID. Without keys, the server loads no plugin.
func newKeyFileServer(t *testing.T, keys map[int]string, options ...string) *testServer {
	t.Helper()
	if len(keys) > 0 {
		path := mkdir(t, ownedTempDir(t)+`/the "keys" #1`) + "/keys.txt"
		var text strings.Builder
		for id, digit := range keys {
			fmt.Fprintf(&text, "%d;%s\n", id, strings.Repeat(digit, 64))
		}
		write(t, path, text.String())
		options = append(options, "plugin_load_add=file_key_management", "file_key_management_filename='"+path+"'")
	}
	return newMaria(t, append(options, "log_bin=binlog")...).start()
}

// The donor's redo log is not encrypted, and nothing writes to its tables, so only reading them shows a wrong key.
func TestTestStartNamesTheTableThatTheKeysDoNotDecrypt(t *testing.T) {
	donor := newKeyFileServer(t, map[int]string{1: "a", 2: "b", 3: "c", 4: "d"}, "aria_encrypt_tables=ON").withBackupAccount()
	donor.exec("CREATE DATABASE t",
		"CREATE TABLE t.aria (i INT PRIMARY KEY, v TEXT) ENGINE=Aria",
		"CREATE TABLE t.second (i INT PRIMARY KEY, v TEXT) ENCRYPTED=YES ENCRYPTION_KEY_ID=2",
		"CREATE TABLE t.parts (i INT PRIMARY KEY, v TEXT) PARTITION BY RANGE (i) "+
			"(PARTITION a VALUES LESS THAN (2) ENCRYPTED=YES ENCRYPTION_KEY_ID=4, PARTITION b VALUES LESS THAN (9) ENCRYPTED=YES ENCRYPTION_KEY_ID=3)",
		"CREATE TABLE t.discarded (i INT PRIMARY KEY)", "ALTER TABLE t.discarded DISCARD TABLESPACE")
	for _, table := range []string{"aria", "second", "parts"} {
		donor.exec("INSERT INTO t." + table + " VALUES (1, '" + marker + "'), (2, '" + marker + "')")
	}
	donor.exec("SET GLOBAL innodb_fast_shutdown=0")
	_, _ = donor.db.Exec("SHUTDOWN") // so that the redo log holds none of these rows; the connection may break first
	_ = donor.cmd.Wait()
	donor.start()

	for _, c := range []struct {
		name string
		keys map[int]string
		want string
	}{
		{"same keys", map[int]string{1: "a", 2: "b", 3: "c", 4: "d"}, ""},
		{"wrong key", map[int]string{1: "a", 2: "f", 3: "c", 4: "d"}, "table t.second (key ID 2) is unreadable"},
		{"missing key", map[int]string{1: "a", 3: "c", 4: "d"}, "table t.second (key ID 2) is unreadable"},
		{"wrong key for one partition", map[int]string{1: "a", 2: "b", 3: "f", 4: "d"}, "table t.parts (key ID 3 or 4) is unreadable"},
		{"wrong key for Aria", map[int]string{1: "f", 2: "b", 3: "c", 4: "d"}, "table t.aria is unreadable"},
		{"no key store", nil, "is unreadable"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := cloneEncryptedMariaDB(t, donor, newKeyFileServer(t, c.keys, "read_only=ON"))
			if c.want == "" && err != nil || c.want != "" && !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
			if strings.Contains(fmt.Sprint(err), "drop the table") {
				t.Errorf("the error advises dropping an intact table: %v", err)
			}
		})
	}
}

// The row is still in the donor's redo log, so the backup tool has to recover it.
func TestMariaDBCloneShowsNoRowsInPlainText(t *testing.T) {
	keys := map[int]string{1: "a"}
	options := []string{"innodb_encrypt_log=ON", "innodb_encrypt_tables=ON", "read_only=ON"}
	donor := newKeyFileServer(t, keys, options...).withBackupAccount()
	donor.exec("CREATE DATABASE t", "CREATE TABLE t.t (v TEXT)", "INSERT INTO t.t VALUES ('"+marker+"')")
	if len(filesContaining(t, donor.data, marker)) == 0 {
		t.Fatal("the search finds nothing even in the donor's unencrypted binary log")
	}

	cloneDir, err := cloneEncryptedMariaDB(t, donor, newKeyFileServer(t, keys, options...))
	if err != nil {
		t.Fatal(err)
	}
	donorKeyDir := filepath.Dir(filepath.Dir(donor.read("SELECT @@file_key_management_filename")))
	for _, text := range []string{marker, donorKeyDir} {
		if found := filesContaining(t, cloneDir, text); len(found) > 0 {
			t.Errorf("%q is in %v", text, found)
		}
	}
}

// cloneEncryptedMariaDB clones donor for node, and returns the error of the preparation or the test-start.
func cloneEncryptedMariaDB(t *testing.T, donor, node *testServer) (cloneDir string, err error) {
	t.Helper()
	connect := func(socket string) (*mysql.Server, error) {
		return mysql.Open(mysql.Options{Socket: socket, User: node.root, Timeout: 10 * time.Second, Logger: logger(t)})
	}
	db, err := connect(node.socket)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Disconnect() }()

	job := newJob(t, newTestDonor(t, donor.serverInfo("mariadb", donor.version()), nil).open)
	job.CommandLine = node.commandLine()
	if job.Paths, err = db.PathVariables(t.Context()); err != nil {
		t.Fatal(err)
	}
	job.Keys, _ = node.findKeys("mariadb", "") // zero for a node without a key store

	m := mariabackup(t)
	copied, err := m.Stage(t.Context(), job, func(int64, int64) {})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Prepare(t.Context(), job); err != nil {
		return job.CloneDir, err
	}
	_, err = sandbox.TestStart(t.Context(), sandbox.TestStartOptions{
		Options: sandbox.Options{CommandLine: job.CommandLine, Paths: job.Paths, StagingArea: job.StagingArea, BootTimeout: time.Minute, Logger: logger(t)},
		Datadir: job.CloneDir, Connect: connect, Encrypted: true,
		ReportedGTIDs: copied.ReportedGTIDs, DonorExecuted: donor.read("SELECT @@gtid_binlog_pos"),
	})
	return job.CloneDir, err
}
