package container

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"resilver/config"
	"resilver/healing/node/sandbox"
)

// testServerUID is the uid of mysqld in these tests. It differs from root, which changes the owners.
const testServerUID = 1

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestMysqldNeverOwnsSharedDirectories also checks that a socket in a shared directory is moved, and remains reachable
// at its configured path.
func TestMysqldNeverOwnsSharedDirectories(t *testing.T) {
	for _, c := range []struct {
		datadir, socket, given, refused string
		linked                          bool
	}{
		{"new/data", "run/mysqld/s", "new/data run/mysqld", "", false},
		{"volume", "volume/s", "volume", "", false},
		{"lib/mysql", "tmp/s", "lib/mysql", "", false},
		{"volume", "run/s", "spare volume", "", true},
		{"volume", "linked/s", "spare volume", "", true},
		{"volume", "state/s", "spare volume", "", true},
		{"volume", "etc/s", "spare volume", "", true},
		{"volume", "etc/passwd", "spare volume", "", false},
		{"volume", "tmp/planted/s", "spare volume", "", false},
		{"volume", "tmp/planted/below/s", "spare volume", "", false},
		{"lib", "tmp/s", "", "contains mysql", false},
		{"tmp/planted", "tmp/s", "", "is a symlink owned by user", false},
		{".", "tmp/s", "", "would give it control of", false},
	} {
		if os.Geteuid() != 0 && c.refused != "would give it control of" { // root alone can give one away
			continue
		}
		top := t.TempDir()
		at := func(name string) string { return filepath.Join(top, name) }
		createFiles(t, top, "volume/lost+found/", "lib/mysql/mysql.ibd", "etc/passwd", "run/resilver/", "tmp/x", "empty/")
		must(t, os.Chmod(at("tmp"), 0o777|os.ModeSticky))
		must(t, os.Symlink("run", at("linked")))
		must(t, os.Symlink("../empty", at("tmp/planted")))
		if os.Geteuid() == 0 {
			must(t, os.Lchown(at("tmp/planted"), testServerUID, testServerUID))
		}
		n := &node{opts: Options{Logger: slog.New(slog.DiscardHandler)}, cfg: config.Default(), server: &server{datadir: at(c.datadir), socket: at(c.socket), CommandLine: sandbox.CommandLine{UID: testServerUID, GID: testServerUID}}}
		n.cfg.StateDir, n.cfg.Admin.Socket = at("state"), at("run/resilver/admin.sock")
		if err := n.prepareDirectories(at("spare/s")); (err == nil) != (c.refused == "") || err != nil && !strings.Contains(err.Error(), c.refused) {
			t.Errorf("%+v: %v", c, err)
		}
		if moved := slices.Contains(n.server.addedOptions, "--socket="+at("spare/s")); moved != strings.HasPrefix(c.given, "spare") {
			t.Errorf("%+v: the server's options are %q", c, n.server.addedOptions)
		}
		if to, _ := os.Readlink(at(c.socket)); (to == n.server.socket) != c.linked {
			t.Errorf("%+v: the socket's name leads to %q", c, to)
		}
		var given []string
		must(t, filepath.Walk(top, func(path string, info os.FileInfo, err error) error {
			if err == nil && info.IsDir() && n.server.owns(info) {
				given = append(given, strings.TrimPrefix(path, top+"/"))
			}
			return err
		}))
		if got := strings.Join(given, " "); got != c.given {
			t.Errorf("%+v: the server has %q", c, got)
		}
	}
}

// TestLinkOrPipeInPlaceOfNewDatadirIsRefused checks that such an entry, which mysqld's user could create, is not
// followed or moved, and does not block.
func TestLinkOrPipeInPlaceOfNewDatadirIsRefused(t *testing.T) {
	elsewhere := t.TempDir()
	createFiles(t, elsewhere, "key")
	for name, plant := range map[string]func(string) error{
		"link": func(path string) error { return os.Symlink(elsewhere, path) },
		"pipe": func(path string) error { return syscall.Mkfifo(path, 0o600) },
	} {
		dir := t.TempDir()
		createFiles(t, dir, "mysql/")
		must(t, plant(filepath.Join(dir, completeDirName)))
		if has, _, err := inspectVolume(dir); has != hasData || err != nil {
			t.Errorf("%s: the datadir counts as %s, %v", name, has, err)
		}
		if err := moveEntries(filepath.Join(dir, completeDirName), dir); err == nil {
			t.Errorf("%s: its entries are moved", name)
		}
	}
}
