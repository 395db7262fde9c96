package rebuild

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/keystore"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
)

func TestOnlyFailuresThatKeysCanCauseMentionTheKeyFile(t *testing.T) {
	r := &Rebuild{opts: &Options{}}
	r.methodFacts.Encrypted = true
	r.keys.File = "/keys/keyring"

	for name, c := range map[string]struct {
		err                    error
		namesKeys, startsAgain bool
	}{
		"unreadable table":    {fmt.Errorf("table t is %w", mysql.ErrUnreadable), true, false},
		"no start":            {&sandbox.ServerError{Err: errors.New("exit status 1")}, true, false},
		"rotation":            {&mysql.ApplierError{Errno: mysql.ErrnoNoMasterKey}, false, true},
		"other applier error": {&mysql.ApplierError{Errno: 1032}, false, false},
		"other failure":       {errors.New("the clone lost GTIDs"), false, false},
	} {
		got := r.explainTestStartError(t.Context(), c.err)
		if !errors.Is(got, c.err) || strings.Contains(got.Error(), r.keys.File) != c.namesKeys || errors.Is(got, errInterrupted) != c.startsAgain {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestKeyFilesMustNotChangeAfterTheTestStart(t *testing.T) {
	r := &Rebuild{}
	if change := r.keyFilesChange(); change != "" {
		t.Errorf("without encryption: %s", change)
	}

	path := filepath.Join(t.TempDir(), "keys")
	writeKeys := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeKeys("1;aa")
	r.journal.KeyFiles = []string{path}
	r.journal.KeyFilesChecksum, _ = keystore.Checksum(r.journal.KeyFiles)
	writeKeys("1;aa")
	if change := r.keyFilesChange(); change != "" {
		t.Errorf("rewritten with the same keys: %s", change)
	}

	writeKeys("1;bb")
	changed := r.keyFilesChange()
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if removed := r.keyFilesChange(); !strings.Contains(changed, path) || !strings.Contains(removed, path) {
		t.Errorf("changed: %q; removed: %q", changed, removed)
	}
}

// wrongKeyServer cannot decrypt one of its tables.
type wrongKeyServer struct{ mysqld.Server }

func (wrongKeyServer) KeyStore(context.Context) (string, error) {
	return keystore.FileKeyManagement, nil
}
func (wrongKeyServer) CheckTablesReadable(context.Context) error { return mysql.ErrUnreadable }

func TestResumedRollbackStillReadsTheEncryptedTables(t *testing.T) {
	resumed := &Rebuild{opts: &Options{}} // it has gathered no facts
	resumed.opts.Server = wrongKeyServer{}
	if err := resumed.verifyEncryptedTables(t.Context()); !errors.Is(err, mysql.ErrUnreadable) {
		t.Errorf("got %v", err)
	}
}
