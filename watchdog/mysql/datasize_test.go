package mysql

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"resilver/watchdog/sys/testtier"
)

// notClonedPattern matches the files of a datadir that are not cloned, or that each server creates for itself: logs,
// temporary tablespaces and the doublewrite buffer.
var notClonedPattern = regexp.MustCompile(`^(binlog\.|ib_logfile|aria_log|ibtmp|#innodb_redo|#innodb_temp|#ib_.*dblwr)`)

// TestSizeOfManySmallTables checks that the reported size includes the pages outside whole extents, which make up most
// of a small table's file.
func TestSizeOfManySmallTables(t *testing.T) {
	testtier.Integration(t)
	for engine, start := range map[string]func(*testing.T) *node{"mysql": startEmptyMySQL, "mariadb": startEmptyMariaDB} {
		t.Run(engine, func(t *testing.T) {
			n := start(t)
			n.mustExec(t, "CREATE DATABASE small")
			for i := range 400 {
				n.mustExec(t, fmt.Sprintf("CREATE TABLE small.t%d (id INT PRIMARY KEY, v INT, KEY (v)) ENGINE=InnoDB", i))
			}
			said, err := n.server.DataBytes(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			is := clonedBytesOnDisk(t, n.datadir)
			t.Logf("%d bytes on disk, the server says %d", is, said)
			if off := said - is; off < -is/50 || off > is/50 {
				t.Errorf("the server says %d bytes, %d are on disk", said, is)
			}
		})
	}
}

// clonedBytesOnDisk returns the disk space of the files in a datadir that a clone would copy.
func clonedBytesOnDisk(t *testing.T, dir string) (sum int64) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if notClonedPattern.MatchString(e.Name()) {
			if e.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		info, err := os.Lstat(path)
		if err == nil && info.Mode().IsRegular() {
			sum += (info.Size() + 4095) / 4096 * 4096
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

func startEmptyMySQL(t *testing.T) *node {
	t.Helper()
	n, err := newNode("sizes", 7, "--skip-log-bin")
	if err != nil {
		t.Fatal(err)
	}
	if err := n.server.Disconnect(); err != nil {
		t.Fatal(err)
	}
	if err := n.root.Close(); err != nil {
		t.Fatal(err)
	}
	if err := n.open(Options{User: "root"}); err != nil {
		t.Fatal(err)
	}
	if err := copyTree(filepath.Join(lab.dir, "template"), n.datadir); err != nil {
		t.Fatal(err)
	}
	return mustStart(t, n)
}

func startEmptyMariaDB(t *testing.T) *node {
	t.Helper()
	n := mariaNode(t, "sizes", 8, "skip_networking=ON")
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	return mustStart(t, n)
}

func mustStart(t *testing.T, n *node) *node {
	t.Helper()
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.killAndDisconnect)
	return n
}
