package mysql

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/sys/testtier"
)

// restartCold restarts the server so that it opens no user table, as after a crash or a rebuild.
func (n *node) restartCold(t *testing.T) {
	t.Helper()
	n.mustExec(t, "SET GLOBAL innodb_fast_shutdown = 0") // or purge would open tables at the next start
	n.stop()
	if err := n.start("--innodb-buffer-pool-load-at-startup=OFF"); err != nil {
		t.Fatal(err)
	}
}

func TestMariaDBFindsUnopenedTablespaces(t *testing.T) {
	testtier.Integration(t)
	const tables = 50
	n := startEmptyMariaDB(t)
	far := ownedDir(t, filepath.Join(n.dir, "far"))
	external := " DATA DIRECTORY='" + far + "'"
	statements := []string{
		"CREATE DATABASE `s-ä`",
		"CREATE TABLE `s-ä`.`t.#1` (id INT PRIMARY KEY)" + external,
		"CREATE TABLE `s-ä`.parts (id INT PRIMARY KEY) PARTITION BY RANGE (id) " +
			"(PARTITION p0 VALUES LESS THAN (10)" + external + ", PARTITION p1 VALUES LESS THAN (20))",
		"CREATE TABLE `s-ä`.words (id INT PRIMARY KEY, v TEXT, FULLTEXT (v))" + external,
		"CREATE TABLE `s-ä`.discarded (id INT PRIMARY KEY)" + external,
		"ALTER TABLE `s-ä`.discarded DISCARD TABLESPACE",
	}
	for i := range tables {
		statements = append(statements, fmt.Sprintf("CREATE TABLE `s-ä`.t%d (id INT PRIMARY KEY)", i))
	}
	n.mustExec(t, statements...)

	want, err := filepath.Glob(filepath.Join(far, "*", "*.ibd"))
	if err != nil || len(want) < 4 {
		t.Fatalf("external files: %v, %v", want, err)
	}
	wantBytes, err := n.server.DataBytes(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	n.restartCold(t)
	before := n.openedTables(t)

	got, err := n.server.ExternalTablespaces(t.Context())
	if slices.Sort(got); err != nil || !slices.Equal(got, want) {
		t.Errorf("external tablespaces %q, %v; want %q", got, err, want)
	}
	if bytes, err := n.server.DataBytes(t.Context()); err != nil || bytes < wantBytes*99/100 || bytes > wantBytes*101/100 {
		t.Errorf("%d bytes, %v; before the restart there were %d", bytes, err, wantBytes)
	}
	if _, err := n.server.Contents(t.Context()); err != nil {
		t.Error(err)
	}
	if opened := n.openedTables(t) - before; opened >= tables {
		t.Errorf("opened %d tables", opened)
	}
}

// The encryption check relies on MariaDB opening all tablespaces if it has a key management plugin.
func TestMariaDBListsEncryptedTablesAfterRestart(t *testing.T) {
	testtier.Integration(t)
	keys := filepath.Join(lab.dir, "unopened-keys")
	if err := os.WriteFile(keys, []byte("1;"+strings.Repeat("0123456789abcdef", 2)+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	n := mariaNode(t, "unopened", 3, "skip_networking=ON", "plugin_load_add=file_key_management", "file_key_management_filename="+keys)
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	mustStart(t, n).mustExec(t, "CREATE DATABASE `s-ä`", "CREATE TABLE `s-ä`.plain (id INT)",
		"CREATE TABLE `s-ä`.`t.#1` (id INT) ENCRYPTED=YES",
		"CREATE TABLE `s-ä`.parts (id INT) ENCRYPTED=YES PARTITION BY HASH (id) PARTITIONS 2")

	n.restartCold(t)

	if c, err := n.server.Contents(t.Context()); err != nil || len(c.Encrypted) != 3 {
		t.Errorf("encrypted tablespaces %q, %v; want one table and two partitions", c.Encrypted, err)
	}
}
