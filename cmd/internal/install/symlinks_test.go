package install

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// TestUntrustedOptionFilesAreRefused checks that a link or pipe that mysqld's user has put in place of an option file
// is not copied or written through, and does not block. Root's own symlinks, such as Debian's my.cnf, are followed.
func TestUntrustedOptionFilesAreRefused(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	text := "!includedir " + dir + "\n"
	err := errors.Join(os.WriteFile(at("secret"), []byte(text), 0o600), os.WriteFile(at("plain"), []byte(text), 0o600),
		os.Link(at("secret"), at("hard")), syscall.Mkfifo(at("pipe"), 0o600), os.Symlink("plain", at("ours")), os.Symlink("plain", at("theirs")))
	// No other user can create entries in the directory "closed", so their owner does not matter.
	err = errors.Join(err, os.Chmod(dir, 0o777), os.Symlink("theirs", at("ours-to-theirs")), os.Symlink("loop", at("loop")), //nolint:gosec // the test needs a world-writable directory
		os.Mkdir(at("closed"), 0o755), os.Symlink("../plain", at("closed/theirs")),
		os.WriteFile(at("closed/plain"), []byte(text), 0o600), os.Link(at("closed/plain"), at("closed/hard")))
	taken := map[string]bool{"plain": true, "ours": true, "hard": false, "pipe": false, "loop": false, "closed/theirs": true, "closed/hard": true}
	if os.Geteuid() == 0 {
		err = errors.Join(err, os.Lchown(at("theirs"), 1, 1), os.Lchown(at("closed/theirs"), 1, 1))
		taken["theirs"], taken["ours-to-theirs"] = false, false
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range taken {
		if err := (Machine{}).appendLine(at(name), "# "+name); (err == nil) != want {
			t.Errorf("a line for %s: %v", name, err)
		}
		if dirs := includedDirs(at(name), 0); (len(dirs) > 0) != (name != "pipe" && name != "loop") {
			t.Errorf("%s includes %q", name, dirs)
		}
	}
	if now, err := os.ReadFile(at("secret")); string(now) != text {
		t.Errorf("written through a hard link: %q, %v", now, err)
	}
}
