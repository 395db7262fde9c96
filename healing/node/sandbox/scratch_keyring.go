package sandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"resilver/healing/node/keystore"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/asuser"
)

// CLONE encrypts the donor's tablespace keys with the current master key of the server that runs it, which is the
// scratch server. That must be the live server's current key, but no statement selects a key. A server knows its key only
// by name, though, and fetches it from the keyring at each use. So the scratch server gets the server_uuid in that name
// and an empty keyring of its own, and rotates its key until the number matches. It then switches to the live keyring,
// so no real key is copied. Only the kernel keeps it from writing there: MySQL 9.7 ignores the keyring's read_only.
//
// This relies on observed behaviour. If a release changes it, the test-start, which has only the live keyring, fails.

const (
	// scratchPluginDir is in the scratch server's datadir. It has links to the plugins, and the keyring's configuration,
	// which MySQL reads from plugin_dir.
	scratchPluginDir = "plugins"
	// throwawayKeyring is in scratchPluginDir. Its keys encrypt nothing.
	throwawayKeyring = "keyring"

	// keyringManifest makes MySQL load the keyring component.
	keyringManifest = `{"components": "file://` + keystore.KeyringFile + `"}`

	keyringStatementTimeout = 10 * time.Second
)

// ErrKeyringUnprotected means that a temporary mysqld could write to the live server's keyring.
var ErrKeyringUnprotected = errors.New("the test-start of a clone could write to the keyring, because no kernel sandbox is available: " +
	"boot Linux 5.19 or later with landlock in /sys/kernel/security/lsm, and allow the landlock_* system calls in the sidecar's unit or container; " +
	"or give the sidecar CAP_SYS_ADMIN for a mount namespace (with systemd, run `sudo resilver install --grant-sys-admin`)")

// CheckKeyringIsolation returns nil if no temporary mysqld can write to the keys. MariaDB never writes its key file.
func CheckKeyringIsolation(flavor string) error {
	if flavor == mariaDB.flavor || CheckLandlock() == nil || CheckBindMount() == nil {
		return nil
	}
	return ErrKeyringUnprotected
}

// withThrowawayKeyring sets up the scratch server's datadir, so that the server starts with an empty keyring and the
// server_uuid of the live server's master key. It returns the options with which to start that server.
func (o Options) withThrowawayKeyring(datadir string) (Options, error) {
	err := asuser.With(datadir, func(dir *asuser.Dir) error {
		plugins, err := dir.Mkdir(scratchPluginDir, 0o700, o.CommandLine.Owner())
		if err != nil {
			return err
		}
		defer plugins.Close()

		return errors.Join(
			linkPlugins(plugins, o.Paths["plugin_dir"]),
			writeKeyringConfig(plugins, keystore.KeyringConfig{Path: plugins.Join(throwawayKeyring)}),
			dir.Write("auto.cnf", []byte("[auto]\nserver-uuid="+o.Keys.MasterKey.UUID+"\n"), 0o600),
			// MySQL reads this manifest only if the one next to its binary says so.
			dir.Write(keystore.ManifestName, []byte(keyringManifest), 0o400),
		)
	})

	o.Paths = maps.Clone(o.Paths)
	o.Paths["plugin_dir"] = filepath.Join(datadir, scratchPluginDir)
	return o, err
}

// linkPlugins links all libraries in pluginDir into dir. CLONE requires that the donor's plugins can be loaded.
func linkPlugins(dir *asuser.Dir, pluginDir string) error {
	entries, err := os.ReadDir(pluginDir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != ".so" {
			continue
		}
		if err := dir.Symlink(filepath.Join(pluginDir, entry.Name()), entry.Name()); err != nil {
			return err
		}
	}
	return nil
}

func writeKeyringConfig(pluginDir *asuser.Dir, config keystore.KeyringConfig) error {
	data, err := json.Marshal(config)
	if err != nil {
		return err
	}
	return pluginDir.Write(keystore.KeyringConfigName, data, 0o600)
}

// adoptMasterKey makes the live server's master key the current one of a scratch server. o comes from
// [Options.withThrowawayKeyring].
func (o *Options) adoptMasterKey(ctx context.Context, scratch *Server) error {
	db, err := mysql.Open(mysql.Options{Socket: scratch.Socket(), User: "root", Timeout: keyringStatementTimeout, Logger: o.Logger})
	if err != nil {
		return err
	}
	defer func() { _ = db.Disconnect() }()

	masterKey := o.Keys.MasterKey
	requireKey := func(keyring string) error {
		names, err := db.KeyNames(ctx)
		if err == nil && !slices.Contains(names, masterKey.String()) {
			err = fmt.Errorf("%s lacks the key %s", keyring, masterKey)
		}
		return err
	}

	for range masterKey.Number {
		if err := db.RotateMasterKey(ctx); err != nil {
			return err
		}
	}
	if err := requireKey("its own keyring"); err != nil {
		return err
	}

	err = asuser.With(o.Paths["plugin_dir"], func(dir *asuser.Dir) error {
		return writeKeyringConfig(dir, keystore.KeyringConfig{Path: o.Keys.File, ReadOnly: true})
	})
	if err != nil {
		return err
	}
	if err := db.ReloadKeyring(ctx); err != nil {
		return fmt.Errorf("load %s: %w", o.Keys.File, err)
	}
	return requireKey("the keyring " + o.Keys.File)
}
