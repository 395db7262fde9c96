//go:build proof

package sandbox

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/keystore"
	"resilver/watchdog/sys/asuser"
)

// useKeys makes the primary and the live server's options load a key file, and returns its path.
func (c *replayCase) useKeys() string {
	t, line := c.t, &c.options.CommandLine
	dir := filepath.Join(c.options.StagingArea+"-live", "keys")
	file := filepath.Join(dir, "keys")
	check(t, os.Mkdir(dir, 0o755))
	check(t, os.WriteFile(file, []byte(c.pick("", "1;"+strings.Repeat("ab", 32)+"\n")), 0o600))
	c.args = []string{"--plugin-load-add=file_key_management", "--file-key-management-filename=" + file,
		"--innodb-encrypt-tables=ON", "--innodb-encrypt-log=ON"}

	if c.flavor() == "mysql" {
		if isScript(line.binary()) { // its last line is: exec "LOADER" --library-path "PATH" "SERVER" "$@"
			script, err := os.ReadFile(line.binary())
			check(t, err)
			words := strings.Split(string(script), `"`)
			line.Prefix = []string{words[1], "--library-path", words[3], words[5]}
		}
		installation := &serveHome{ServeOptions: c.serveOptions(t), path: dir}
		installation.KeyFile = file
		var err error
		c.args, err = installation.installMySQL(t.Context())
		check(t, err)
		check(t, asuser.With(dir, func(dir *asuser.Dir) error { return writeKeyringConfig(dir, keystore.KeyringConfig{Path: file}) }))
		check(t, os.Chmod(filepath.Join(dir, keystore.KeyringConfigName), 0o644))
		line.Prefix = installation.CommandLine.Prefix
	}

	for _, path := range []string{dir, file} {
		check(t, os.Chown(path, int(line.UID), int(line.GID)))
		check(t, os.Chmod(path, 0o755))
	}
	line.Args = append(line.Args, c.args...)
	c.options.Keys.File = file
	return file
}

func TestReplayNeedsOnlyTheKeysOfTheBackup(t *testing.T) {
	onBothPrimaries(t, func(t *testing.T, c *replayCase) {
		const secretRow = "a secret row"
		keyFile, encrypted := c.useKeys(), c.pick("ENCRYPTION = 'Y'", "ENCRYPTED = YES")
		c.takeBackup("ALTER TABLE t "+encrypted, "INSERT INTO t (v) VALUES ('before')")
		keys, err := os.ReadFile(keyFile)
		check(t, err)

		c.primary.exec(c.pick("/* monthly */ alter instance rotate innodb master key", "DO 0"), "INSERT INTO t (v) VALUES ('"+secretRow+"')",
			"CREATE TABLE later (v TEXT) "+c.pick(encrypted, ""), "INSERT INTO later VALUES ('"+secretRow+"')")
		queries := []string{shopRows, "SELECT * FROM shop.later"}
		want, archive := rowsOf(t, c.primary.db, queries...), c.archive(10)
		c.primary.kill()
		check(t, os.WriteFile(keyFile, keys, 0o600))

		serve := c.serveOptions(t)
		serve.KeyFile = keyFile
		for _, inDirectory := range []bool{false, true} {
			datadir, replay := c.unpack(), Replay{Executed: c.backup, Source: &pieces{list: archive}}
			var result ReplayResult
			if inDirectory {
				result, err = ReplayInDirectory(t.Context(), serve, datadir, replay)
			} else {
				result, err = ReplayOnClone(t.Context(), c.options.Options, datadir, replay)
			}
			check(t, err)

			if after, err := os.ReadFile(keyFile); err != nil || !bytes.Equal(after, keys) {
				t.Errorf("the key file has changed: %v", err)
			}
			if table, err := os.ReadFile(datadir + "/shop/later.ibd"); err != nil || bytes.Contains(table, []byte(secretRow)) {
				t.Errorf("the new table is not encrypted: %v", err)
			}
			c.checkServed(serve, datadir, want, queries...)
			if !inDirectory {
				c.checkTestStart(datadir, result)
			}
		}
	})
}

// TestReplayCreatesNoMasterKey replays the first encrypted table of a MySQL cluster, for which InnoDB wants a new key.
func TestReplayCreatesNoMasterKey(t *testing.T) {
	options, _ := stageMySQLClone(t)
	c := &replayCase{maintenanceCase: maintenanceCase{options: options, root: "root", executed: "SELECT @@GLOBAL.gtid_executed"}, t: t}
	keyFile := c.useKeys()
	c.takeBackup()
	check(t, os.Remove(c.options.Datadir+"/auto.cnf"))
	c.primary.exec("ALTER TABLE t ENCRYPTION = 'Y'")
	archive := c.archive(1)
	c.primary.kill()
	keys, err := os.ReadFile(keyFile)
	check(t, err)

	serve := c.serveOptions(t)
	serve.KeyFile = keyFile
	if _, err := ReplayInDirectory(t.Context(), serve, c.unpack(), Replay{Executed: c.backup, Source: &pieces{list: archive}}); err == nil {
		t.Error("the table was encrypted with a key that the keyring lacks")
	}
	_, err = ReplayOnClone(t.Context(), c.options.Options, c.unpack(), Replay{Executed: c.backup, Source: &pieces{list: archive}})
	if after, _ := os.ReadFile(keyFile); err == nil || !bytes.Equal(after, keys) {
		t.Errorf("got %v; want an error, and an unchanged keyring", err)
	}
}
