package keystore

import (
	"bytes"
	"crypto/aes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The tests of package method check the formats below against real servers.

const (
	firstUUID  = "11111111-1111-1111-1111-111111111111"
	secondUUID = "22222222-2222-2222-2222-222222222222"
)

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// keyOf returns a key that repeats one byte.
func keyOf(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

// keyringText returns a keyring file with a key for binary logs and these master keys.
func keyringText(keys map[MasterKey]byte) string {
	elements := []string{`{"data_id": "MySQLReplicationKey_` + firstUUID + `_last_purged", "data": "00"}`}
	for name, b := range keys {
		elements = append(elements, fmt.Sprintf(`{"user": "", "data_id": %q, "data_type": "AES", "data": "%X"}`, name, keyOf(b)))
	}
	return `{"version": "1.0", "elements": [` + strings.Join(elements, ",") + `]}`
}

// encryptedPage returns the first page of a tablespace whose key is encrypted with keyOf(b).
func encryptedPage(t *testing.T, name MasterKey, b byte) string {
	t.Helper()
	block, err := aes.NewCipher(keyOf(b))
	if err != nil {
		t.Fatal(err)
	}
	key := bytes.Repeat([]byte("0123456789abcdef"), 4)
	checksum := crc32.Checksum(key, crc32.MakeTable(crc32.Castagnoli))
	for i := 0; i < len(key); i += aes.BlockSize {
		block.Encrypt(key[i:], key[i:])
	}

	page := make([]byte, 10390)
	binary.BigEndian.PutUint32(page[flagsOffset:], encryptedFlag)
	page = binary.BigEndian.AppendUint32(append(page, headerMagic...), name.Number)
	return string(binary.BigEndian.AppendUint32(slices.Concat(page, []byte(name.UUID), key), checksum))
}

// newMySQL returns a server whose keyring is at keyringPath.
func newMySQL(t *testing.T) (server Server, keyringPath string) {
	t.Helper()
	dir := t.TempDir()
	server = Server{Flavor: "mysql", Datadir: dir + "/data", PluginDir: dir + "/plugin"}
	write(t, server.Datadir+"/a/plain.ibd", strings.Repeat("\x00", 16384))
	write(t, server.PluginDir+"/"+KeyringConfigName, `{"path": "`+dir+`/keyring", "read_only": false}`)
	return server, dir + "/keyring"
}

func TestMasterKeyIsTheOneThatTheDataUses(t *testing.T) {
	retired, current := MasterKey{firstUUID, 7}, MasterKey{secondUUID, 2}
	for name, c := range map[string]struct {
		keyring string
		want    string // in the error
	}{
		"right key":   {keyringText(map[MasterKey]byte{retired: 1, current: 2}), ""},
		"wrong key":   {keyringText(map[MasterKey]byte{retired: 1, current: 3}), "the key " + current.String() + " in the keyring"},
		"missing key": {keyringText(map[MasterKey]byte{retired: 1}), "lacks the key " + current.String()},
		"empty file":  {"", "lacks the key " + current.String()},
		"truncated":   {`{"elements": [{"data": "5EC4E7`, "is not in the format of"},
	} {
		t.Run(name, func(t *testing.T) {
			server, path := newMySQL(t)
			write(t, path, c.keyring)
			write(t, server.Datadir+"/.resilver/old/t.ibd", encryptedPage(t, retired, 9))
			write(t, server.Datadir+"/b/t.ibd", encryptedPage(t, current, 2))

			keys, err := Find(server)
			if c.want == "" && (err != nil || keys.MasterKey != current) {
				t.Errorf("got %s, %v", keys.MasterKey, err)
			}
			if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "5EC4E7") {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

func TestServerWithoutEncryptedDataUsesItsNewestKey(t *testing.T) {
	server, path := newMySQL(t)
	newest := MasterKey{secondUUID, 10}
	write(t, path, keyringText(map[MasterKey]byte{{firstUUID, 9}: 1, newest: 2}))
	keys, err := Find(server)
	if err != nil || keys.MasterKey != newest {
		t.Fatalf("got %s, %v", keys.MasterKey, err)
	}

	old := filepath.Dir(write(t, t.TempDir()+"/undo_001", encryptedPage(t, MasterKey{firstUUID, 8}, 1)))
	if err := keys.CheckDecrypts(old); err == nil || !strings.Contains(err.Error(), "lacks the key") {
		t.Errorf("an old datadir whose key is gone: %v", err)
	}
}

func TestKeyringMustHaveTheKeysOfTheRunningServer(t *testing.T) {
	server, path := newMySQL(t)
	write(t, path, keyringText(nil))
	server.LoadedKeys = []string{"MySQLReplicationKey_" + firstUUID + "_last_pu"} // as the server shows it
	if _, err := Find(server); err != nil {
		t.Error(err)
	}

	write(t, path, "")
	if _, err := Find(server); err == nil || !strings.Contains(err.Error(), server.LoadedKeys[0]) {
		t.Errorf("without the key for binary logs: %v", err)
	}
}

func TestKeyringIsUnwritableOnlyIfItsModeSaysSo(t *testing.T) {
	keys := Keys{File: write(t, t.TempDir()+"/keyring", "")}
	otherUser := uint32(os.Getuid()) + 1
	for mode, writable := range map[os.FileMode]bool{0o644: false, 0o660: true} {
		if err := os.Chmod(keys.File, mode); err != nil {
			t.Fatal(err)
		}
		if err := keys.CheckWritable(otherUser); (err == nil) != writable {
			t.Errorf("mode %o: %v", mode, err)
		}
	}
}

func TestKeyringConfigurationInTheDatadir(t *testing.T) {
	server, path := newMySQL(t)
	write(t, path, "")
	write(t, server.PluginDir+"/"+KeyringConfigName, `{"read_local_config": true}`)
	write(t, server.Datadir+"/"+ManifestName, "{}")
	local := write(t, server.Datadir+"/"+KeyringConfigName, `{"path": "../keyring", "read_only": true}`)

	keys, err := Find(server)
	if err != nil || keys.File != path || !slices.Contains(keys.Files(), local) {
		t.Errorf("got %+v, %v", keys, err)
	}
	if got := LocalConfigFiles(server.Datadir); !slices.Equal(got, []string{KeyringConfigName, ManifestName}) {
		t.Errorf("the files to preserve are %v", got)
	}
}

func TestUnusableKeyFilesAreRefused(t *testing.T) {
	dir := t.TempDir()
	keys, password := write(t, dir+"/keys", "1;00"), write(t, dir+"/password", "secret")
	write(t, dir+"/data/keys", "1;00")
	if err := os.Symlink(dir+"/data/keys", dir+"/link"); err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct{ file, password, want string }{
		"plain":                   {keys, "", ""},
		"with a password":         {keys, "FILE:" + password, ""},
		"not configured":          {"", "", "do not set file_key_management_filename"},
		"missing":                 {dir + "/gone", "", dir + "/gone"},
		"missing password":        {keys, "FILE:" + dir + "/gone", dir + "/gone"},
		"password in the options": {keys, "secret", "FILE:PATH"},
		"in the datadir":          {"keys", "", "inside the datadir"},
		"linked into the datadir": {dir + "/link", "", "inside the datadir"},
		"password in the datadir": {keys, "FILE:keys", "inside the datadir"},
	} {
		options := map[string]string{keyFileOption: c.file, passwordOption: c.password}
		found, err := Find(Server{Flavor: "mariadb", Datadir: dir + "/data/", Options: options})
		problem := found.CloneProblem
		if err != nil {
			problem = err.Error()
		}
		if (problem == "") != (c.want == "") || !strings.Contains(problem, c.want) || strings.Contains(fmt.Sprint(found, err), "secret") {
			t.Errorf("%s: got %q, want %q", name, problem, c.want)
		}
	}
}

func TestOtherKeyStoresAreRefusedByName(t *testing.T) {
	for flavor, names := range map[string][]string{
		"mysql":   {"component_keyring_vault", "keyring_file", "component_keyring_encrypted_file"},
		"mariadb": {"hashicorp_key_management", "aws_key_management"},
	} {
		for _, name := range names {
			if reason := UnsupportedReason(flavor, name); !strings.Contains(reason, "key store "+name+" is not supported") {
				t.Errorf("%s: %q", name, reason)
			}
		}
	}
	if reason := UnsupportedReason("mysql", KeyringFile) + UnsupportedReason("mariadb", FileKeyManagement); reason != "" {
		t.Error(reason)
	}
}
