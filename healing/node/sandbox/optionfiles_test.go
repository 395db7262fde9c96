package sandbox

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestLastReadOnlyOptionWins(t *testing.T) {
	for options, want := range map[string]bool{
		"":                              false,
		"--port=1":                      false,
		"--super_read_only":             true,
		"--super-read-only=ON --port=1": true,
		"--read_only=1":                 true,
		"--loose-super_read_only=true":  true,
		"--super_read_only=ON --super-read-only=0": false,
		"--super_read_only=0 --super_read_only=ON": true,
		"--super_read_only --skip-super-read-only": false,
		"--read_only=OFF":                          false,
		"--read_only=NO_LOCK":                      false,
		"--read_only_compressed":                   false,
	} {
		if got := SetsReadOnly(strings.Fields(options)); got != want {
			t.Errorf("%s: %t, want %t", options, got, want)
		}
	}
}

// TestOptionFilesAreReadByTheServerBinary uses the real binaries of both engines. They must not be run with
// --no-defaults, because they then ignore --print-defaults and start (seen with MySQL 9.7.4).
func TestOptionFilesAreReadByTheServerBinary(t *testing.T) {
	file := filepath.Join(t.TempDir(), "my.cnf")
	if err := os.WriteFile(file, []byte("[mysqld]\nsuper_read_only\nport = 1\n[mysqld]\ntmpdir=/srv/my data - it's/50%h $$/tmp\nread-only=ON\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	mysql := findMysqld(t)
	maria, _ := findMariaDB(t)
	for _, program := range []string{mysql, filepath.Join(maria, "mariadbd")} {
		p := CommandLine{Prefix: []string{program}, Args: []string{"--defaults-file=" + file, "--datadir=/nowhere"}, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}
		options, err := ReadOptionFiles(t.Context(), p)
		if err != nil || !slices.Contains(options, "--port=1") || !slices.Contains(options, "--tmpdir=/srv/my data - it's/50%h $$/tmp") || !SetsReadOnly(options) {
			t.Errorf("%s: %q %v", program, options, err)
		}
		p.Args = []string{"--no-defaults", "--datadir=/nowhere"}
		if options, err := ReadOptionFiles(t.Context(), p); err != nil || len(options) != 0 {
			t.Errorf("%s without option files: %q %v", program, options, err)
		}
		p.Args = []string{"--defaults-file=" + file + ".not"}
		if options, err := ReadOptionFiles(t.Context(), p); err == nil {
			t.Errorf("%s with a file that is not there: %q", program, options)
		}
	}
}

func TestOptionValueMayBeASeparateArgument(t *testing.T) {
	got := ParseOptions([]string{"/usr/sbin/mysqld", "--datadir", "/data", "--read-only", "--port=3307", "--user", "mysql", "--plugin-load-add", "a.so", "--plugin-load-add=b.so"})
	for name, want := range map[string]string{"datadir": "/data", "read_only": "ON", "port": "3307", "user": "mysql", "plugin_load_add": ";a.so;b.so"} {
		if got[name] != want {
			t.Errorf("%s is %q, want %q", name, got[name], want)
		}
	}
}
