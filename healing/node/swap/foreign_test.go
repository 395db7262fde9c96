package swap

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/datadir"
)

// newNodeWithForeignDirs adds directories that are not schemas to the live datadir. It returns the paths at which
// their files must be after a swap. The clone has schemas named dumps and taken, and its own directories log and certs.
func newNodeWithForeignDirs(t *testing.T, l layout) (n *node, kept []string) {
	n = newNode(t, l)
	kept = []string{"mysql/.ssh/id", "mysql/backups/all.sql", "mysql/log/slow.log", "mysql/certs/ca.key"}
	for _, path := range append(kept, "mysql/dumps/all.sql") {
		n.replaceFile(path, foreign)
	}
	for _, path := range []string{"mysql/db_bak/t.ibd", "mysql/taken/t.ibd"} {
		n.replaceFile(path, foreign)
	}
	must(t, RecordCopies(n.staging.Live.Ref, []string{"db_bak", "taken"}))
	uid, gid := otherUser()
	must(t, os.Chown(n.path("mysql/backups"), uid, gid))

	clone, err := filepath.Rel(n.base, n.staging.Path(datadir.NameNew))
	must(t, err)
	n.replaceFile(clone+"/dumps/t.ibd", "new")
	n.replaceFile(clone+"/taken/t.ibd", "new")
	n.replaceFile(clone+"/certs/ca.key", foreign)
	n.replaceFile(clone+"/log/x", foreign)
	must(t, os.Remove(n.path(clone+"/log/x")))
	return n, append(kept, "mysql/dumps.before-r1/all.sql", "mysql/db_bak/t.ibd", "mysql/taken.before-r1/t.ibd")
}

func (n *node) requireLive(paths []string, dataSet string) {
	n.t.Helper()
	live := n.files(true)
	for _, path := range paths {
		if live[path] != foreign {
			n.t.Fatalf("%s is not in the datadir: %v", path, live)
		}
	}
	if sets := n.liveDataSets(); len(sets) != 1 || sets[0] != dataSet {
		n.t.Fatalf("the live files are %v, want only %s ones", live, dataSet)
	}
}

func TestForeignDirsSurviveSwapAndDeletionOfTheOldData(t *testing.T) {
	for _, l := range []layout{{}, {mountPoint: true}} {
		for point, crashed := 1, true; crashed; point++ {
			n, kept := newNodeWithForeignDirs(t, l)
			crashed = n.runUntilCrash(point, (*Swap).Apply)
			n.runUntilCrash(0, (*Swap).Apply)
			must(t, n.loadSwap().Discard(n.staging))
			n.requireLive(kept, "new")
		}
	}
}

func TestForeignDirsSurviveRevertAndDeletionOfTheClone(t *testing.T) {
	for _, l := range []layout{{}, {mountPoint: true}} {
		for point, crashed := 1, true; crashed; point++ {
			n, kept := newNodeWithForeignDirs(t, l)
			n.runUntilCrash(0, (*Swap).Apply)
			crashed = n.runUntilCrash(point, (*Swap).Revert)
			n.runUntilCrash(0, (*Swap).Revert)
			must(t, n.staging.Discard(n.loadSwap().Incoming))
			n.requireLive(kept, "old")
		}
	}
}

// A directory that is empty during the swap is moved like a schema. It must also be moved back.
func TestRevertMovesADirectoryThatTheNewServerFilled(t *testing.T) {
	n, _ := newNodeWithForeignDirs(t, layout{mountPoint: true})
	must(t, os.Remove(n.path("mysql/log/slow.log")))
	n.runUntilCrash(0, (*Swap).Apply)
	n.replaceFile("mysql/log/slow.log", "new")

	n.runUntilCrash(0, (*Swap).Revert)
	n.requireLive(nil, "old")
}

func TestMyRocksDirectoryMovesWithItsData(t *testing.T) {
	for _, l := range []layout{{}, {mountPoint: true}} {
		n := newNode(t, l)
		clone, err := filepath.Rel(n.base, n.staging.Path(datadir.NameNew))
		must(t, err)
		n.replaceFile("mysql/.rocksdb/1.sst", "old")
		n.replaceFile(clone+"/.rocksdb/2.sst", "new")

		requireOnly := func(want string) {
			t.Helper()
			entries, err := os.ReadDir(n.path("mysql/.rocksdb"))
			if err != nil || len(entries) != 1 || entries[0].Name() != want {
				t.Fatalf("%+v: .rocksdb holds %v, want only %s: %v", l, entries, want, err)
			}
		}

		n.runUntilCrash(0, (*Swap).Apply)
		requireOnly("2.sst")
		n.runUntilCrash(0, (*Swap).Revert)
		requireOnly("1.sst")
	}
}

// A rename to another file system fails for root too, unlike one that lacks a permission.
func TestForeignDirThatCannotBeMovedIsLogged(t *testing.T) {
	live, displaced := mustRef(t, t.TempDir()), mustRef(t, tempDirInMemory(t))
	if live.Dev == displaced.Dev {
		t.Fatal("this test needs TMPDIR and /dev/shm on different file systems")
	}
	writeFile(t, filepath.Join(displaced.Path, "dumps", "all.sql"), foreign)

	var logged strings.Builder
	s := Swap{Live: live, Incoming: displaced, Log: slog.New(slog.NewTextHandler(&logged, nil))}
	must(t, s.returnForeignDirs())
	if !strings.Contains(logged.String(), "path="+filepath.Join(live.Path, "dumps")) {
		t.Errorf("the log does not name the directory: %q", logged.String())
	}
}
