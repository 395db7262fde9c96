package keystore

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/safefile"
)

// MySQL reads these files next to its binary and in plugin_dir. Each can refer it to a file of that name in the datadir.
const (
	ManifestName      = "mysqld.my"
	KeyringConfigName = KeyringFile + ".cnf"
)

// KeyringConfig is the content of the file [KeyringConfigName].
type KeyringConfig struct {
	Path            string `json:"path"`
	ReadOnly        bool   `json:"read_only"`
	ReadLocalConfig bool   `json:"read_local_config,omitempty"`
}

// LocalConfigFiles returns the names of the files in a datadir that make MySQL load and configure a keyring component,
// of any kind. A server that has them cannot start on a datadir that lacks them.
func LocalConfigFiles(datadir string) (names []string) {
	entries, _ := os.ReadDir(datadir) // an unreadable datadir fails the other checks of a rebuild
	for _, entry := range entries {
		isConfig, _ := filepath.Match("component_keyring_*.cnf", entry.Name())
		if isConfig || entry.Name() == ManifestName {
			names = append(names, entry.Name())
		}
	}
	return names
}

// findKeyring returns the keys of a MySQL server. It fails if they do not decrypt the server's present data, or lack
// one that the server has loaded. The running server may then hold the only copy, and must not be stopped.
func findKeyring(server Server) (Keys, error) {
	config, configFiles, err := readKeyringConfig(server)
	if err != nil {
		return Keys{}, err
	}
	file, err := server.locate("keyring", config.Path)
	if err != nil {
		return Keys{}, err
	}
	ring, err := readKeyring(file)
	if err != nil {
		return Keys{}, err
	}

	masterKey, err := ring.masterKeyOf(server.Datadir)
	if err != nil {
		return Keys{}, err
	}
	if masterKey.IsZero() {
		masterKey = ring.newestMasterKey()
	}
	for _, name := range server.LoadedKeys {
		if serverKeyName.MatchString(name) && !ring.names[truncateName(name)] {
			return Keys{}, fmt.Errorf("the keyring %s lacks the key %s, which only the running mysqld still has: restore the keyring before mysqld "+
				"is restarted; if nothing needs that key, run `ALTER INSTANCE RELOAD KEYRING`", file, name)
		}
	}
	return Keys{File: file, RelatedFiles: configFiles, MasterKey: masterKey, CloneProblem: server.insideDatadir(file)}, nil
}

// serverKeyName matches the names of the keys that MySQL itself creates. Applications can store others.
var serverKeyName = regexp.MustCompile(`^(INNODBKey-|MySQLReplicationKey_)`)

// truncateName returns as much of a key's name as a running server shows.
func truncateName(name string) string { return name[:min(len(name), 64)] }

// CheckWritable returns an error if the system user uid is certain not to have write access to the keyring.
func (k *Keys) CheckWritable(uid uint32) error {
	var stat unix.Stat_t
	if err := unix.Stat(k.File, &stat); err != nil {
		return fmt.Errorf("examine the keyring %s: %w", k.File, err)
	}

	writeBits := uint32(0o022) // the group's bits also cover access control lists
	if stat.Uid == uid {
		writeBits = 0o200
	}
	if uid != 0 && stat.Mode&writeBits == 0 {
		return fmt.Errorf("mysqld's user may not write to the keyring %s", k.File)
	}
	return nil
}

// CheckDecrypts returns an error unless the keys decrypt another datadir of the same server, such as an old one. It
// checks nothing on MariaDB, where only the server can read the key file.
func (k *Keys) CheckDecrypts(datadir string) error {
	if k.MasterKey.IsZero() {
		return nil
	}
	ring, err := readKeyring(k.File)
	if err == nil {
		_, err = ring.masterKeyOf(datadir)
	}
	return err
}

// readKeyringConfig returns the keyring's configuration, and the files that it was read from.
func readKeyringConfig(server Server) (config KeyringConfig, files []string, err error) {
	for _, dir := range []string{server.PluginDir, server.Datadir} {
		path := filepath.Join(dir, KeyringConfigName)
		config = KeyringConfig{}
		if err := readJSON("keyring's configuration", path, &config); err != nil {
			return config, nil, err
		}
		files = append(files, path)
		if !config.ReadLocalConfig {
			break
		}
	}

	if config.Path == "" {
		return config, nil, fmt.Errorf("%s does not set the keyring's path", files[len(files)-1])
	}
	return config, files, nil
}

// HasKey reports whether a MySQL keyring contains the key with this name.
func (k *Keys) HasKey(name string) (bool, error) {
	ring, err := readKeyring(k.File)
	return err == nil && ring.names[truncateName(name)], err
}

// keyring is the content of a keyring file.
type keyring struct {
	path  string
	names map[string]bool // of all keys, including those for binary logs; see truncateName
	keys  map[MasterKey][]byte
}

func readKeyring(path string) (*keyring, error) {
	var content struct {
		Elements []struct {
			Name string `json:"data_id"`
			Hex  string `json:"data"`
		} `json:"elements"`
	}
	if err := readJSON("keyring", path, &content); err != nil {
		return nil, err
	}

	ring := &keyring{path: path, names: map[string]bool{}, keys: map[MasterKey][]byte{}}
	for _, element := range content.Elements {
		ring.names[truncateName(element.Name)] = true
		if name, isMasterKey := parseMasterKey(element.Name); isMasterKey {
			ring.keys[name], _ = hex.DecodeString(element.Hex) // a damaged key is reported if the data needs it
		}
	}
	return ring, nil
}

// newestMasterKey returns the master key with the highest number, or the zero value if there is none.
func (r *keyring) newestMasterKey() (newest MasterKey) {
	for name := range r.keys {
		if name.Number > newest.Number || name.Number == newest.Number && name.UUID > newest.UUID {
			newest = name
		}
	}
	return newest
}

// readJSON decodes a file into v, and leaves v unchanged if the file is empty, as a new keyring is. The error shows none
// of the file's content.
func readJSON(what, path string, v any) error {
	data, err := safefile.ReadConfigFile(path)
	if err != nil {
		return fmt.Errorf("cannot read the %s: %w", what, err)
	}
	if len(data) > 0 && json.Unmarshal(data, v) != nil {
		return fmt.Errorf("the %s %s is not in the format of %s", what, path, KeyringFile)
	}
	return nil
}
