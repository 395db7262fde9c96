package container

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config"
	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
)

// nodeIn returns a node whose datadir and socket are in top.
func nodeIn(top string, uid uint32) *node {
	s := &server{datadir: top + "/data", socket: top + "/data/mysql.sock", CommandLine: sandbox.CommandLine{UID: uid, GID: uid}}
	n := &node{opts: Options{Logger: slog.New(slog.DiscardHandler)}, cfg: config.Default(), server: s}
	n.cfg.StateDir, n.cfg.Admin.Socket = top+"/state", top+"/run/resilver/admin.sock"
	return n
}

func TestDatadirIsNotLeftWorldWritable(t *testing.T) {
	for before, want := range map[fs.FileMode]uint32{
		0o777 | fs.ModeSticky: 0o775,  // a named volume of the official mysql image
		0o777:                 0o775,  // a bind mount
		0o777 | fs.ModeSetgid: 0o2775, // a Kubernetes volume with fsGroup
		0o750:                 0o750,
	} {
		top := t.TempDir()
		n := nodeIn(top, uint32(os.Geteuid()))
		createFiles(t, top, "data/mysql.ibd")
		must(t, os.Chmod(n.server.datadir, before))

		must(t, n.prepareDirectories(top+"/spare/s"))

		if got, err := datadir.Inspect(n.server.datadir); err != nil || got.Mode != want {
			t.Errorf("mode %v became %04o, want %04o: %v", before, got.Mode, want, err)
		}
	}
}

func TestMissingPidDirectoryIsCreated(t *testing.T) {
	top := t.TempDir()
	n := nodeIn(top, uint32(os.Geteuid()))
	n.server.pidFile = top + "/run/mysqld/mysqld.pid"

	must(t, n.prepareDirectories(top+"/spare/s"))

	if info, err := os.Stat(top + "/run/mysqld"); err != nil || !n.server.owns(info) {
		t.Errorf("mysqld has no directory for its pid file: %v", err)
	}
}

func TestDataOfAnotherUserIsTakenOver(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can change owners")
	}
	top := t.TempDir()
	n := nodeIn(top, testServerUID)
	createFiles(t, top, "data/mysql.ibd", "data/shop/orders.ibd", "data/lost+found/", "outside/key")
	must(t, os.Symlink("../outside", top+"/data/link"))
	must(t, os.Link(top+"/outside/key", top+"/data/shop/key"))
	expect := func(when, want string) {
		t.Helper()
		must(t, n.prepareDirectories(top+"/spare/s"))
		var owned []string
		must(t, filepath.Walk(top, func(path string, info fs.FileInfo, err error) error {
			if err == nil && n.server.owns(info) {
				owned = append(owned, strings.TrimPrefix(path, top+"/"))
			}
			return err
		}))
		if got := strings.Join(owned, " "); got != want {
			t.Errorf("%s, mysqld owns %q, want %q", when, got, want)
		}
	}

	expect("with a hard link", "data data/link data/shop")

	const all = "data data/link data/mysql.ibd data/shop data/shop/orders.ibd"
	must(t, os.Remove(top+"/data/shop/key"))
	expect("without the hard link", all)

	createFiles(t, top, "data/note")
	expect("at a later start", all)
}
