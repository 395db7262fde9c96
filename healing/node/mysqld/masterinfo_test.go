package mysqld

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"resilver/watchdog/mysql"
)

// The host, port, user and connection name of the source must match the file.
func TestMasterInfoPasswordIsUsedOnlyForSameSource(t *testing.T) {
	const file = "33\nbinlog.000002\n344\n10.0.0.1\nrepl\nse cret'\"\n3306\n60\n0\n\n\n"
	stored := mysql.SourceConfig{Host: "10.0.0.1", Port: 3306, User: "repl"}
	named := stored
	named.Channel = "East_1"
	other := stored
	other.Host = "10.0.0.2"
	for name, c := range map[string]struct {
		file, text string
		source     mysql.SourceConfig
		want       string
	}{
		"same source":        {"master.info", file, stored, "se cret'\""},
		"a named connection": {"master-east_1.info", file, named, "se cret'\""},
		"another source":     {"master.info", file, other, ""},
		"another connection": {"master.info", file, named, ""},
		"truncated":          {"master.info", "33\nbinlog.000002\n344\n10.0.0.1\nrepl\nse", stored, ""},
		"no file":            {"other.info", file, stored, ""},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, c.file), []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := withMasterInfoPassword(dir, c.source); got.Password.Reveal() != c.want {
			t.Errorf("%s: the password is %q, want %q", name, got.Password.Reveal(), c.want)
		}
	}
}

// mysqld's user can put any kind of file at that path.
func TestMasterInfoMustBeRegularFile(t *testing.T) {
	stored := mysql.SourceConfig{Host: "10.0.0.1", Port: 3306, User: "repl"}
	dir := t.TempDir()
	pipe := filepath.Join(dir, "master.info")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := withMasterInfoPassword(dir, stored); !got.Password.IsZero() {
		t.Error("a pipe was read")
	}
	if err := os.Remove(pipe); err != nil {
		t.Fatal(err)
	}
	elsewhere := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(elsewhere, []byte("33\nb\n4\n10.0.0.1\nrepl\nsecret\n3306\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(elsewhere, pipe); err != nil {
		t.Fatal(err)
	}
	if got := withMasterInfoPassword(dir, stored); !got.Password.IsZero() {
		t.Error("a link was followed")
	}
}

func TestSkipsReplicaStart(t *testing.T) {
	for option, want := range map[string]bool{
		"--skip-slave-start": true, "--skip_slave_start=1": true, "--loose-skip-slave-start=ON": true,
		"--skip-slave-start=0": false, "--read-only": false,
	} {
		if got := skipsReplicaStart([]string{option}); got != want {
			t.Errorf("%s: %t", option, got)
		}
	}
}

func TestMasterInfoDamaged(t *testing.T) {
	dir := t.TempDir()
	if isMasterInfoDamaged(dir) {
		t.Error("a missing file counts as damaged")
	}
	for text, want := range map[string]bool{"": true, "33\nbinlog.0": true, "33\nusing_gtid=2\nEND_MARKER\n": false} {
		if err := os.WriteFile(filepath.Join(dir, "master.info"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := isMasterInfoDamaged(dir); got != want {
			t.Errorf("%q: %t", text, got)
		}
	}
}
