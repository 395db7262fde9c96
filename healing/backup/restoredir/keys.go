package restoredir

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/healing/backup"
	"resilver/healing/node/keystore"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/state"
)

// Keys are the files that decrypt a backup's tables.
type Keys struct {
	File         string // MySQL's keyring, or MariaDB's key file
	PasswordFile string // the password of the latter, if it has one
}

// KeysHint says which keys an encrypted backup needs, and how to pass them.
func KeysHint(m *backup.Manifest) string {
	return fmt.Sprintf("pass a copy of %s from %s with --keyring FILE", m.Encryption.KeyFile, m.Node)
}

// Check fails if the keys do not fit an encrypted backup, as far as that is known without a server. If dir is not empty, it
// holds the unpacked backup.
func (k Keys) Check(m *backup.Manifest, dir string) error {
	var err error
	switch {
	case m.Flavor == "mariadb":
		err = keystore.CheckKeyFileFormat(k.File, k.PasswordFile)
	case k.PasswordFile != "":
		return errors.New("a MySQL keyring has no password: leave out --keyring-password-file")
	default:
		err = keystore.CheckHasMasterKey(k.File, m.Encryption.MasterKey, dir)
	}

	if errors.Is(err, keystore.ErrNeedsPassword) {
		return fmt.Errorf("%w: pass a file that contains it with --keyring-password-file FILE", err)
	}
	if err != nil {
		return fmt.Errorf("backup %s is encrypted, and %w: %s", m.ID, err, KeysHint(m))
	}
	return nil
}

// AddKeys adds the keys of an encrypted backup to server, and checks them as far as that is possible without the data. If
// keys is the zero value, it uses this host's own.
func (h *Host) AddKeys(ctx context.Context, server *sandbox.ServeOptions, m *backup.Manifest, keys Keys) error {
	if keys.File == "" {
		var options []string
		if keys, options = h.ownKeys(ctx, m.Flavor); keys.File == "" {
			return fmt.Errorf("backup %s is encrypted, and resilver has found no keys on this host: %s", m.ID, KeysHint(m))
		}
		// How the key file itself is encrypted is this host's choice.
		server.CommandLine.Args = append(options, slices.DeleteFunc(server.CommandLine.Args, func(option string) bool {
			return strings.HasPrefix(option, "--loose-file_key_management_digest=") || strings.HasPrefix(option, "--loose-file_key_management_use_pbkdf2=")
		})...)
	}
	if err := keys.Check(m, ""); err != nil {
		return err
	}

	server.KeyFile, server.KeyPasswordFile = keys.File, keys.PasswordFile
	if m.Flavor != "mariadb" {
		return nil
	}
	err := sandbox.CheckKeyFile(ctx, *server)
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("MariaDB cannot load the key file %s: %w; %s, and its password with --keyring-password-file FILE", keys.File, err, KeysHint(m))
	}
	return err
}

// ownKeys returns the keys of this host's mysqld, if it has any, and the other options of MariaDB's plugin.
func (h *Host) ownKeys(ctx context.Context, flavor string) (keys Keys, options []string) {
	if h.Last.Observation.Flavor != flavor || len(h.Last.CommandLine.Prefix) == 0 {
		return Keys{}, nil
	}
	instance := mysqld.Instance{Machine: mysqld.Host{}, LastSeenReader: h}
	own, _, err := instance.FindKeys(ctx, state.Observation{Flavor: flavor, Datadir: h.Last.Datadir})
	if err != nil {
		return Keys{}, nil
	}

	keys.File = own.File
	for _, name := range slices.Sorted(maps.Keys(own.PluginOptions)) {
		value := own.PluginOptions[name]
		if path, isPassword := strings.CutPrefix(value, "FILE:"); isPassword {
			keys.PasswordFile = path
		} else if backup.IsFormatOption(name) {
			options = append(options, "--"+name+"="+value)
		}
	}
	return keys, options
}
