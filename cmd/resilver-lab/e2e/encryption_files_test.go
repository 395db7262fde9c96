//go:build proof

package e2e

import (
	"bytes"
	bin "encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// The contents of the marker tables. They are 30 characters long, all of which keepUpdating keeps.
const (
	secretMarker = "marker-of-the-encrypted-table."
	plainMarker  = "marker-of-an-unencrypted-table"
	markerRows   = 2000
)

// createMarkerTable creates a table on db1 whose rows all contain the marker, and waits until the replicas have it.
func createMarkerTable(t *testing.T, c *lab.Cluster, table, options, marker string) {
	t.Helper()
	rows := make([]string, markerRows)
	for i := range rows {
		rows[i] = fmt.Sprintf("(%d, '%s')", i+1, marker)
	}
	must(t, c.Node(1).ExecSQL(t.Context(),
		"CREATE TABLE "+table+" (id INT PRIMARY KEY, note VARCHAR(100) NOT NULL) "+options,
		"INSERT INTO "+table+" VALUES "+strings.Join(rows, ", ")))
	for _, replica := range c.Nodes[1:] {
		awaitCaughtUpWith(t, replica, c.Node(1))
	}
}

// flushTables writes the changed pages of some tables to their files.
func flushTables(t *testing.T, n *lab.Node, tables string) {
	t.Helper()
	must(t, n.ExecSQL(t.Context(), "FLUSH TABLES "+tables+" FOR EXPORT", "UNLOCK TABLES"))
}

// filesContaining returns the regular files below dir that contain any of the patterns.
func filesContaining(t *testing.T, dir string, patterns ...[]byte) (found []string) {
	t.Helper()
	must(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var content []byte
		if err == nil && entry.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		if slices.ContainsFunc(patterns, func(pattern []byte) bool { return bytes.Contains(content, pattern) }) {
			found = append(found, path)
		}
		if errors.Is(err, fs.ErrNotExist) { // a running server or sidecar has removed it
			return nil
		}
		return err
	}))
	return found
}

// requireOnlyPlainMarker checks that no file below dir shows a row of the encrypted table, although the same search finds
// those of the unencrypted one.
func requireOnlyPlainMarker(t *testing.T, dir string) {
	t.Helper()
	if len(filesContaining(t, dir, []byte(plainMarker))) == 0 {
		t.Errorf("the search does not find the unencrypted table in %s", dir)
	}
	if found := filesContaining(t, dir, []byte(secretMarker)); len(found) > 0 {
		t.Errorf("rows of an encrypted table are in plain text in %v", found)
	}
}

// requireNoKeys checks that no file below the directories contains a key or a key file of any node.
func requireNoKeys(t *testing.T, c *lab.Cluster, dirs ...string) {
	t.Helper()
	var secrets [][]byte
	for _, n := range c.Nodes {
		own := secretsOf(t, c, n)
		if !slices.Contains(filesContaining(t, filepath.Dir(n.KeyFile()), own...), n.KeyFile()) {
			t.Errorf("the search does not find %s", n.KeyFile())
		}
		secrets = append(secrets, own...)
	}
	for _, dir := range dirs {
		if found := filesContaining(t, dir, secrets...); len(found) > 0 {
			t.Errorf("keys are in %v", found)
		}
	}
}

// secretsOf returns a node's keys, both raw and in hexadecimal. On MariaDB it adds the key file and its password.
func secretsOf(t *testing.T, c *lab.Cluster, n *lab.Node) (secrets [][]byte) {
	t.Helper()
	keys := slices.Collect(maps.Values(c.Keys()))
	if n.Engine() == lab.MySQL {
		keys = slices.Collect(maps.Values(readKeyring(t, n)))
	} else {
		for _, path := range []string{n.KeyFile(), n.KeyPasswordFile()} {
			content, err := os.ReadFile(path)
			must(t, err)
			secrets = append(secrets, content)
		}
	}

	for _, key := range keys {
		raw, err := hex.DecodeString(key)
		must(t, err)
		secrets = append(secrets, raw, []byte(key))
	}
	return secrets
}

// readKeyring returns the hexadecimal master keys in a MySQL node's keyring, by name.
func readKeyring(t *testing.T, n *lab.Node) map[string]string {
	t.Helper()
	text, err := os.ReadFile(n.KeyFile())
	must(t, err)
	var keyring struct {
		Elements []struct {
			Name string `json:"data_id"`
			Data string `json:"data"`
		} `json:"elements"`
	}
	must(t, json.Unmarshal(text, &keyring))

	const hexKeyLength = 64 // shorter elements are the sequence numbers of the binary log's keys
	keys := map[string]string{}
	for _, element := range keyring.Elements {
		if len(element.Data) == hexKeyLength {
			keys[element.Name] = element.Data
		}
	}
	return keys
}

// readFileOrError returns a file's content, or why it cannot be read.
func readFileOrError(path string) string {
	content, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return string(content)
}

// watchKeyFile returns a function that checks that the node's key file is byte-identical to now, or still missing.
func watchKeyFile(t *testing.T, n *lab.Node) (requireSame func()) {
	before := readFileOrError(n.KeyFile())
	return func() {
		t.Helper()
		if readFileOrError(n.KeyFile()) != before {
			t.Errorf("%s has changed", n.KeyFile())
		}
	}
}

// masterKeyOf returns the name of the master key in the header of a MySQL tablespace.
func masterKeyOf(t *testing.T, path string) string {
	t.Helper()
	file, err := os.Open(path)
	must(t, err)
	defer func() { must(t, file.Close()) }()
	page := make([]byte, 16<<10)
	_, err = io.ReadFull(file, page)
	must(t, err)

	// The encryption information follows the extent descriptors: a magic string, the key's number and the UUID.
	const offset, magic, uuidLength = 10390, "lCC", 36
	info, encrypted := bytes.CutPrefix(page[offset:], []byte(magic))
	if !encrypted {
		t.Fatalf("%s is not encrypted", path)
	}
	return fmt.Sprintf("INNODBKey-%s-%d", info[4:4+uuidLength], bin.BigEndian.Uint32(info))
}

// currentMasterKey returns the name of the master key that a running MySQL node uses for its tables.
func currentMasterKey(t *testing.T, n *lab.Node) string {
	t.Helper()
	flushTables(t, n, "lab.bulk")
	return masterKeyOf(t, filepath.Join(n.Datadir, "lab", "bulk.ibd"))
}

// retiredMasterKeys returns the names of the keys in a MySQL node's keyring that its tables no longer use.
func retiredMasterKeys(t *testing.T, n *lab.Node) []string {
	t.Helper()
	if n.Engine() != lab.MySQL {
		return nil
	}
	keys := readKeyring(t, n)
	delete(keys, currentMasterKey(t, n))
	return slices.Collect(maps.Keys(keys))
}

// requireNoRetiredKey checks that the tablespaces of a rebuilt MySQL node name master keys that are in its keyring, and
// were not retired before the rebuild.
func requireNoRetiredKey(t *testing.T, n *lab.Node, retired []string) {
	t.Helper()
	if n.Engine() != lab.MySQL {
		return
	}
	keys := readKeyring(t, n)
	for _, file := range []string{"lab/bulk.ibd", "lab/writes.ibd", "lab/faults.ibd", "mysql.ibd", "undo_001", "undo_002"} {
		key := masterKeyOf(t, filepath.Join(n.Datadir, file))
		if keys[key] == "" || slices.Contains(retired, key) {
			t.Errorf("%s: %s uses %s, which is retired or not in the keyring %v", n.Name, file, key, slices.Sorted(maps.Keys(keys)))
		}
	}
}

// rotateKeys rotates the keys of all nodes. On MySQL it checks that each node moves to a key that it did not have before.
func rotateKeys(t *testing.T, c *lab.Cluster) {
	t.Helper()
	before := map[*lab.Node]map[string]string{}
	if c.Engine() == lab.MySQL {
		for _, n := range c.Nodes {
			before[n] = readKeyring(t, n)
		}
	}

	must(t, c.RotateKeys(t.Context()))
	for n, keys := range before {
		if key := currentMasterKey(t, n); keys[key] != "" {
			t.Errorf("%s uses its old key %s after a rotation", n.Name, key)
		}
	}
}
