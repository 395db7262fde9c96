package mysqld

import (
	"os"
	"testing"

	"resilver/config/secret"
	"resilver/watchdog/mysql"
)

func TestSourceAccountIsSavedWhenItChanges(t *testing.T) {
	dir := t.TempDir()
	save := func(password string) os.FileInfo {
		t.Helper()
		if err := saveSourceAccount(dir, mysql.SourceConfig{User: "repl", Password: secret.New(password)}); err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(sourceAccountPath(dir))
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Fatalf("the file is %v, %v", info, err)
		}
		return info
	}
	if login, err := SavedSourceAccount(dir); err != nil || login.User != "" {
		t.Errorf("without a file: %v, %v", login, err)
	}
	if first := save("one"); !os.SameFile(first, save("one")) || !os.SameFile(first, save("")) {
		t.Error("the file was rewritten for the same password, or for an unknown one")
	}
	save("two")
	if login, err := SavedSourceAccount(dir); err != nil || login.User != "repl" || login.Password.Reveal() != "two" {
		t.Errorf("after a change: %v, %v", login, err)
	}
}

func TestInvariant13DamagedSourceAccountIsNotQuoted(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(sourceAccountPath(dir), []byte(`{"password": hunter2`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := SavedSourceAccount(dir); err == nil || err.Error() != sourceAccountPath(dir)+" is damaged" {
		t.Errorf("the error is %v", err)
	}
}
