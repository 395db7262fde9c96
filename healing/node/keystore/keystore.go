// Package keystore finds the keys with which the local server encrypts its data at rest. It supports MySQL's
// component_keyring_file (keyring.go, masterkey.go) and MariaDB's file_key_management (keyfile.go).
//
// It reads the configuration files rather than the running server's settings, because a rebuilt server starts with
// what the files say, and because the server may be down.
//
// The package writes no file, and hands out no key: callers get only paths, options and the names of keys. It may import
// only healing/node, watchdog and config packages.
package keystore

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path/filepath"
	"strings"

	"resilver/watchdog/sys/safefile"
)

// The supported key stores, by the names under which the servers report them.
const (
	KeyringFile       = "component_keyring_file"
	FileKeyManagement = "file_key_management"
)

// Server describes the local server, as far as that determines where its keys are.
type Server struct {
	Flavor    string // mysql or mariadb
	Datadir   string
	PluginDir string
	Options   map[string]string // from the option files and the command line, by canonical name
	// LoadedKeys are the names of the keys that a running MySQL has in memory.
	LoadedKeys []string
}

// Keys says where a server's keys are. The zero value stands for a server without keys.
type Keys struct {
	// File holds the keys.
	File string
	// RelatedFiles are the other files that the server reads to get at the keys: configuration files on MySQL, and the
	// key file's password on MariaDB.
	RelatedFiles []string

	// PluginOptions are the options of MariaDB's plugin, by name. Paths are absolute, and no value is a secret.
	PluginOptions map[string]string

	// MasterKey is the key that MySQL uses to encrypt its tablespace keys. It is zero if the keyring has none yet.
	MasterKey MasterKey

	// CloneProblem says why a rebuild cannot use these keys, although the server can load them. It is usually empty.
	CloneProblem string
}

// Find returns the keys that the server would load at its next start. An error says why it could not.
func Find(server Server) (Keys, error) {
	if server.Flavor == "mariadb" {
		return findKeyFile(server)
	}
	return findKeyring(server)
}

// UnsupportedReason returns why resilver cannot use the key store that a running server has loaded, or "" if it can. name
// is empty if the server has loaded none.
func UnsupportedReason(flavor, name string) string {
	supported := KeyringFile
	if flavor == "mariadb" {
		supported = FileKeyManagement
	}

	switch name {
	case supported:
		return ""
	case "":
		return "mysqld has not loaded a key store: configure " + supported + " and restart mysqld"
	}
	return "the key store " + name + " is not supported, only " + supported + " is"
}

// Files returns the paths of all files on which the server's access to its keys depends.
func (k *Keys) Files() []string {
	if k.File == "" {
		return nil
	}
	return append([]string{k.File}, k.RelatedFiles...)
}

// Checksum returns one checksum of the files' contents. It reveals neither a key nor a password, because it always
// covers a key file, whose contents cannot be guessed. It returns "" for no files.
func Checksum(files []string) (string, error) {
	if len(files) == 0 {
		return "", nil
	}

	sum := sha256.New()
	for _, path := range files {
		data, err := safefile.ReadConfigFile(path)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(sum, "%x\n", sha256.Sum256(data))
	}
	return hex.EncodeToString(sum.Sum(nil)), nil
}

// locate returns the absolute path of a file with keys or their password, and checks that it can be read. As for
// mysqld, a relative path is relative to the datadir.
func (s *Server) locate(what, path string) (string, error) {
	if !filepath.IsAbs(path) {
		path = filepath.Join(s.Datadir, path)
	}
	if _, err := safefile.ReadConfigFile(path); err != nil {
		return "", fmt.Errorf("cannot read the %s: %w; restore it before mysqld is restarted", what, err)
	}
	return path, nil
}

// insideDatadir returns a message if one of the files is in the datadir. A rebuild replaces that directory, and a backup
// must not contain keys.
func (s *Server) insideDatadir(paths ...string) string {
	for _, path := range paths {
		for _, resolve := range []func(string) string{filepath.Clean, resolveLinks} {
			if strings.HasPrefix(resolve(path), resolve(s.Datadir)+"/") {
				return path + " is inside the datadir, which a rebuild replaces: move it elsewhere and restart mysqld"
			}
		}
	}
	return ""
}

// resolveLinks returns path without symbolic links, or unchanged if it does not exist.
func resolveLinks(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}
