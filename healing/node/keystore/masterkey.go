package keystore

import (
	"crypto/aes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"resilver/watchdog/sys/safefile"
)

// MasterKey names an InnoDB master key. Each rotation creates a key with the next number and the server's server_uuid of
// that time.
type MasterKey struct {
	UUID   string
	Number uint32
}

// IsZero reports whether k names no key. InnoDB's numbers start at 1.
func (k MasterKey) IsZero() bool { return k.Number == 0 }

// String returns the key's name in the keyring, or "" for the zero value.
func (k MasterKey) String() string {
	if k.IsZero() {
		return ""
	}
	return fmt.Sprintf("INNODBKey-%s-%d", k.UUID, k.Number)
}

var masterKeyName = regexp.MustCompile(`^INNODBKey-([0-9a-f-]{36})-(\d+)$`)

func parseMasterKey(name string) (MasterKey, bool) {
	match := masterKeyName.FindStringSubmatch(name)
	if match == nil {
		return MasterKey{}, false
	}
	number, err := strconv.ParseUint(match[2], 10, 32)
	return MasterKey{UUID: match[1], Number: uint32(number)}, err == nil
}

// maxTablespacesSearched limits the search for an encrypted tablespace, which is part of every evaluation of a rebuild.
const maxTablespacesSearched = 2000

// masterKeyOf returns the master key that the tablespaces in datadir use, and fails unless the keyring has that key. One
// tablespace tells, because a rotation changes them all. The result is zero if no encrypted tablespace was found.
func (r *keyring) masterKeyOf(datadir string) (name MasterKey, problem error) {
	searched := 0
	_ = filepath.WalkDir(resolveLinks(datadir), func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return nil //nolint:nilerr // files are dropped during the search, and a dead server's may be damaged
		case entry.IsDir() && strings.HasPrefix(entry.Name(), ".") && path != resolveLinks(datadir):
			return fs.SkipDir // such as the staging area, or a file system's snapshots
		case !entry.Type().IsRegular() || filepath.Ext(path) != ".ibd" && !strings.HasPrefix(entry.Name(), "undo_"):
			return nil
		}

		if header, isEncrypted := readEncryptionHeader(path); isEncrypted {
			name, problem = header.masterKey, r.checkDecrypts(header, path)
			return fs.SkipAll
		}
		if searched++; searched == maxTablespacesSearched {
			return fs.SkipAll
		}
		return nil
	})
	return name, problem
}

// checkDecrypts returns an error unless the keyring has the master key that a tablespace's header was encrypted with.
func (r *keyring) checkDecrypts(header encryptionHeader, tablespace string) error {
	const fix = "restore the keyring before mysqld is restarted"
	key, found := r.keys[header.masterKey]
	switch {
	case !found:
		return fmt.Errorf("the keyring %s lacks the key %s, which %s needs: %s", r.path, header.masterKey, tablespace, fix)
	case !header.isEncryptedWith(key):
		return fmt.Errorf("the key %s in the keyring %s does not decrypt %s: %s", header.masterKey, r.path, tablespace, fix)
	}
	return nil
}

// encryptionHeader is the part of a tablespace's first page that holds the tablespace's own key.
type encryptionHeader struct {
	masterKey    MasterKey
	encryptedKey []byte // with AES-256 in ECB mode
	checksum     uint32 // CRC-32C of the decrypted key
}

// The layout of a tablespace's first page, in all supported versions of MySQL.
const (
	maxPageBytes  = 64 << 10
	flagsOffset   = 54
	encryptedFlag = 1 << 13

	// The header consists of headerMagic, the master key's number and UUID, the encrypted key and the checksum. Its
	// offset depends on the page size.
	headerMagic       = "lCC"
	uuidBytes         = 36
	encryptedKeyBytes = 64
)

// readEncryptionHeader returns the header of a tablespace file. It returns false if the file cannot be read, or is not
// encrypted with a key from the keyring.
func readEncryptionHeader(path string) (encryptionHeader, bool) {
	file, err := safefile.Open(path)
	if err != nil {
		return encryptionHeader{}, false
	}
	defer func() { _ = file.Close() }()

	var flags [4]byte
	if _, err := file.ReadAt(flags[:], flagsOffset); err != nil || binary.BigEndian.Uint32(flags[:])&encryptedFlag == 0 {
		return encryptionHeader{}, false
	}
	page, _ := io.ReadAll(io.LimitReader(file, maxPageBytes))
	_, fields, _ := strings.Cut(string(page), headerMagic)
	if len(fields) < 4+uuidBytes+encryptedKeyBytes+4 {
		return encryptionHeader{}, false
	}

	number, uuid, rest := []byte(fields[:4]), fields[4:4+uuidBytes], []byte(fields[4+uuidBytes:])
	name := MasterKey{UUID: uuid, Number: binary.BigEndian.Uint32(number)}
	_, isValid := parseMasterKey(name.String())
	return encryptionHeader{
		masterKey:    name,
		encryptedKey: rest[:encryptedKeyBytes],
		checksum:     binary.BigEndian.Uint32(rest[encryptedKeyBytes:]),
	}, isValid
}

func (h *encryptionHeader) isEncryptedWith(masterKey []byte) bool {
	block, err := aes.NewCipher(masterKey)
	if err != nil {
		return false
	}
	key := make([]byte, len(h.encryptedKey))
	defer clear(key)
	for i := 0; i < len(key); i += aes.BlockSize {
		block.Decrypt(key[i:], h.encryptedKey[i:])
	}
	return crc32.Checksum(key, crc32.MakeTable(crc32.Castagnoli)) == h.checksum
}
