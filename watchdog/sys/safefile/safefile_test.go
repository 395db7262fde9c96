package safefile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// readers returns each of the package's ways to read a file, by name.
func readers(t *testing.T, path string) map[string]func() ([]byte, error) {
	t.Helper()
	dir, err := os.Open(filepath.Dir(path))
	must(t, err)
	t.Cleanup(func() { must(t, dir.Close()) })
	all := func(f *os.File, err error) ([]byte, error) {
		if err != nil {
			return nil, err
		}
		return ReadAll(f, 10)
	}
	name := filepath.Base(path)
	return map[string]func() ([]byte, error){
		"ReadFile":    func() ([]byte, error) { return ReadFile(path, 10) },
		"OpenAt":      func() ([]byte, error) { return all(OpenAt(dir, name)) },
		"Follow":      func() ([]byte, error) { return all(OpenFollowingLinks(path)) },
		"AnyAt":       func() ([]byte, error) { return all(OpenAnyOwnerAt(dir, name, os.O_RDONLY)) },
		"ReadSetting": func() ([]byte, error) { return ReadConfigFile(path) },
	}
}

// TestEachReaderAcceptsOnlyItsFileTypes puts various entries into a directory of mysqld's user. A refusal must come at
// once, name the file, and not look like a missing file.
func TestEachReaderAcceptsOnlyItsFileTypes(t *testing.T) {
	const all = "ReadFile OpenAt Follow AnyAt ReadSetting"
	user := os.Geteuid()
	if user == 0 {
		user = 1
	}
	type kind struct {
		owner int
		put   func(file, path string) error
		reads string
	}
	fifo := func(_, path string) error { return unix.Mkfifo(path, 0o666) }
	kinds := map[string]kind{
		"file":          {user, os.Rename, all},
		"hard link":     {user, os.Link, all},
		"symbolic link": {user, os.Symlink, "Follow ReadSetting"},
		"FIFO":          {user, fifo, ""},
		"link to a FIFO": {user, func(file, path string) error {
			return errors.Join(fifo("", file+"2"), os.Symlink(file+"2", path))
		}, ""},
		"link to a device": {user, func(_, path string) error { return os.Symlink("/dev/zero", path) }, ""},
		"socket":           {user, func(_, path string) error { return unix.Mknod(path, unix.S_IFSOCK|0o666, 0) }, ""},
		"directory":        {user, func(_, path string) error { return os.Mkdir(path, 0o755) }, ""},
		"endless file":     {user, func(file, path string) error { return errors.Join(os.Truncate(file, 1<<36), os.Rename(file, path)) }, ""},
	}
	if os.Geteuid() == 0 { // else there is but one user
		kinds["file of root's"] = kind{0, os.Rename, all}
		kinds["hard link to root's"] = kind{0, os.Link, "AnyAt ReadSetting"}
		kinds["symbolic link to root's"] = kind{0, os.Symlink, "ReadSetting"}
	}
	for name, k := range kinds {
		file, path := filepath.Join(t.TempDir(), "file"), filepath.Join(t.TempDir(), "name")
		must(t, os.WriteFile(file, []byte("text"), 0o600), os.Chown(file, k.owner, -1), os.Chown(filepath.Dir(path), user, -1), k.put(file, path))
		for way, read := range readers(t, path) {
			waits := time.AfterFunc(time.Minute, func() { panic(way + " waits at a " + name) })
			text, err := read()
			waits.Stop()
			if slices.Contains(strings.Fields(k.reads), way) {
				if string(text) != "text" || err != nil {
					t.Errorf("%s of a %s: %q, %v", way, name, text, err)
				}
			} else if err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), path) {
				t.Errorf("%s of a %s is not refused: %v", way, name, err)
			}
		}
	}
	for way, read := range readers(t, filepath.Join(t.TempDir(), "none")) {
		if _, err := read(); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s of nothing: %v", way, err)
		}
	}
}

// TestUnreadableByDirWriters checks which hard links are refused in the directories that servers typically have.
func TestUnreadableByDirWriters(t *testing.T) {
	const mysql, other = 27, 4
	of := func(uid, gid, mode uint32) *unix.Stat_t { return &unix.Stat_t{Uid: uid, Gid: gid, Mode: mode} }
	datadir := of(mysql, mysql, 0o750)
	for name, c := range map[string]struct {
		dir, file *unix.Stat_t
		closed    bool
	}{
		"a binary log":                      {datadir, of(mysql, mysql, 0o600), false},
		"root's, for the server's group":    {datadir, of(0, mysql, 0o640), false},
		"root's, for all":                   {datadir, of(0, 0, 0o644), false},
		"root's, for another group":         {datadir, of(0, other, 0o640), true},
		"another user's":                    {datadir, of(other, other, 0o600), true},
		"root's, in a datadir of its group": {of(mysql, 0, 0o750), of(0, 0, 0o640), true},
		"a log in /var/log":                 {of(0, other, 0o775), of(mysql, mysql, 0o640), false},
		"root's, in a shared directory":     {of(0, mysql, 0o770), of(0, 0, 0o600), true},
		"root's, in /tmp":                   {of(0, 0, 0o1777), of(0, 0, 0o640), true},
		"of a server that runs as root":     {of(0, 0, 0o750), of(0, 0, 0o640), false},
	} {
		if unreadableByDirWriters(c.dir, c.file) != c.closed {
			t.Errorf("%s: want closed to be %t", name, c.closed)
		}
	}
}

// TestRemovedHardLinkIsDetected removes the link between open and fstat, which leaves a link count of one.
func TestRemovedHardLinkIsDetected(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(file, nil, 0o600), os.Link(file, file+"2"))
	own, err := os.Open(file)
	must(t, err)
	defer own.Close()
	link, err := os.Open(file + "2")
	must(t, err)
	defer link.Close()
	var st unix.Stat_t
	must(t, os.Remove(file+"2"), unix.Stat(file, &st))
	if HardLinked(own, &st) || !HardLinked(link, &st) {
		t.Errorf("linked by its own name: %t, by the one that is gone: %t", HardLinked(own, &st), HardLinked(link, &st))
	}
}

func TestTail(t *testing.T) {
	file := filepath.Join(t.TempDir(), "log")
	must(t, os.WriteFile(file, []byte("one two"), 0o600))
	for most, want := range map[int64]string{3: "two", 7: "one two", 100: "one two"} {
		f, err := Open(file)
		must(t, err)
		if got := Tail(f, most); got != want {
			t.Errorf("the last %d bytes are %q", most, got)
		}
	}
}
