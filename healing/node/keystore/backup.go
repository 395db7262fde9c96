package keystore

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"

	"resilver/watchdog/sys/safefile"
)

// CheckHasMasterKey returns an error unless a MySQL keyring has the master key with this name. If datadir is not empty, the
// key must also decrypt its tablespaces.
func CheckHasMasterKey(keyringFile, name, datadir string) error {
	ring, err := readKeyring(keyringFile)
	if err != nil {
		return err
	}
	if key, isNamed := parseMasterKey(name); isNamed && ring.keys[key] == nil {
		return fmt.Errorf("the keyring %s lacks the master key %s", keyringFile, name)
	}
	if datadir == "" {
		return nil
	}
	if key, err := ring.masterKeyOf(datadir); err != nil {
		return fmt.Errorf("the keyring %s has no master key %s that decrypts the data", keyringFile, key)
	}
	return nil
}

// ErrNeedsPassword means that a MariaDB key file is encrypted, and that no password was given.
var ErrNeedsPassword = errors.New("is encrypted with a password")

// keyLine matches a key in a MariaDB key file that is not encrypted.
var keyLine = regexp.MustCompile(`(?m)^\s*\d+;[0-9a-fA-F]+`)

// CheckKeyFileFormat returns an error unless file looks like a MariaDB key file, and has a readable passwordFile exactly if
// it is encrypted.
func CheckKeyFileFormat(file, passwordFile string) error {
	data, err := safefile.ReadConfigFile(file)
	if err != nil {
		return fmt.Errorf("cannot read the key file: %w", err)
	}

	isEncrypted := bytes.HasPrefix(data, []byte("Salted__")) // as openssl enc writes it
	switch {
	case !isEncrypted && !keyLine.Match(data):
		return fmt.Errorf("the key file %s is not in the format of %s", file, FileKeyManagement)
	case !isEncrypted && passwordFile != "":
		return fmt.Errorf("the key file %s is not encrypted, and takes no password", file)
	case !isEncrypted:
		return nil
	case passwordFile == "":
		return fmt.Errorf("the key file %s %w", file, ErrNeedsPassword)
	}
	if _, err := safefile.ReadConfigFile(passwordFile); err != nil {
		return fmt.Errorf("cannot read the key file's password: %w", err)
	}
	return nil
}
