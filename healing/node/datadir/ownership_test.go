package datadir

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Everything in the clone, including its top directory, gets the live datadir's owner. The live datadir is unchanged.
func TestApplyOwnershipChownsWholeTree(t *testing.T) {
	p, _ := setUp(t)
	must(t, os.Chmod(p.Live.Path, 0o711))
	var err error
	if p.Live, err = Inspect(p.Live.Path); err != nil {
		t.Fatal(err)
	}
	liveBefore := snapshot(t, p.Live.Path)
	newDatadir(t, p.Path(NameNew), "new")
	sUID, sGID := otherUser()
	for _, name := range []string{"", "ibdata1", "db", "db/t.ibd"} {
		must(t, os.Chown(filepath.Join(p.Path(NameNew), name), sUID, sGID))
	}
	must(t, os.Chmod(p.Path(NameNew), 0o700))
	must(t, ApplyOwnership(t.Context(), mustRef(t, p.Path(NameNew)), p.Live, nil))
	uid, gid := datadirOwner()
	for _, name := range []string{"", "ibdata1", "mysql.ibd", "db", "db/t.ibd"} {
		var st unix.Stat_t
		must(t, unix.Lstat(filepath.Join(p.Path(NameNew), name), &st))
		if st.Uid != uint32(uid) || st.Gid != uint32(gid) {
			t.Errorf("%q belongs to %d:%d", name, st.Uid, st.Gid)
		}
		if name == "" && st.Mode&0o777 != 0o711 {
			t.Errorf("the top directory has mode %o", st.Mode&0o777)
		}
	}
	if after := snapshot(t, p.Live.Path); after != liveBefore {
		t.Errorf("the live datadir changed:\n%s", after)
	}
}

// countdownContext is a context that counts as cancelled after checksLeft calls of Err.
type countdownContext struct {
	context.Context
	checksLeft *int
}

var errCancelled = errors.New("the lease is over")

func (c countdownContext) Err() error {
	*c.checksLeft--
	if *c.checksLeft < 0 {
		return errCancelled
	}
	return nil
}

// Wherever in the tree the cancellation comes, no further entry changes its owner, and the next call completes the
// work.
func TestApplyOwnershipStopsWhenCancelled(t *testing.T) {
	p, _ := setUp(t)
	staged := p.Path(NameNew)
	newDatadir(t, staged, "new")
	writeFile(t, filepath.Join(p.Live.Path, "auto.cnf"), "uuid")
	liveBefore := snapshot(t, p.Live.Path)
	sUID, sGID := otherUser()
	uid, _ := datadirOwner()
	const entries = 4 // ibdata1, mysql.ibd, db, db/t.ibd
	// given counts the entries that have the live datadir's owner.
	given := func() (n int) {
		must(t, filepath.WalkDir(staged, func(path string, _ fs.DirEntry, err error) error {
			var st unix.Stat_t
			if err == nil {
				err = unix.Lstat(path, &st)
			}
			if err == nil && st.Uid == uint32(uid) {
				n++
			}
			return err
		}))
		return n
	}
	for looks := range entries {
		must(t, filepath.WalkDir(staged, func(path string, _ fs.DirEntry, err error) error {
			return errors.Join(err, os.Lchown(path, sUID, sGID))
		}))
		left := looks
		err := ApplyOwnership(countdownContext{t.Context(), &left}, mustRef(t, staged), p.Live, []string{"auto.cnf"})
		if !errors.Is(err, errCancelled) {
			t.Errorf("ended after %d entries: %v", looks, err)
		}
		if sUID != uid && given() != looks {
			t.Errorf("ended after %d entries: %d were given", looks, given())
		}
		if exists(filepath.Join(staged, "auto.cnf")) {
			t.Errorf("ended after %d entries: a file was preserved", looks)
		}
	}
	must(t, ApplyOwnership(t.Context(), mustRef(t, staged), p.Live, []string{"auto.cnf"}))
	if n := given(); sUID != uid && n != entries+1 { // the top directory too
		t.Errorf("%d entries were given, want all", n)
	}
	if !exists(filepath.Join(staged, "auto.cnf")) {
		t.Error("auto.cnf was not preserved")
	}
	if after := snapshot(t, p.Live.Path); after != liveBefore {
		t.Errorf("the live datadir changed:\n%s", after)
	}
}

func TestApplyOwnershipPreservesSmallFiles(t *testing.T) {
	p, _ := setUp(t)
	live, staged := p.Live.Path, p.Path(NameNew)
	newDatadir(t, staged, "new")
	writeFile(t, filepath.Join(live, "auto.cnf"), "uuid")
	writeFile(t, filepath.Join(live, "server-key.pem"), "key")
	writeFile(t, filepath.Join(live, "mysqld-auto.cnf"), "{}")
	writeFile(t, filepath.Join(live, "other.cnf"), "no")
	writeFile(t, filepath.Join(live, "db", "x.pem"), "no")
	must(t, os.Chmod(filepath.Join(live, "server-key.pem"), 0o600))
	sUID, sGID := otherUser()
	must(t, os.Chown(filepath.Join(live, "server-key.pem"), sUID, sGID))
	writeFile(t, filepath.Join(staged, "auto.cnf"), "the donor's")
	must(t, MarkNoStart(live, "not to be copied"))
	preserve := []string{"auto.cnf", "mysqld-auto.cnf", "*.pem", "mysql_upgrade_info", "resilver.*"}
	must(t, CheckPreservedFiles(p.Live, preserve))
	must(t, ApplyOwnership(t.Context(), mustRef(t, staged), p.Live, preserve))
	must(t, ApplyOwnership(t.Context(), mustRef(t, staged), p.Live, preserve)) // again after a crash
	for name, want := range map[string]string{"auto.cnf": "uuid", "server-key.pem": "key", "mysqld-auto.cnf": "{}"} {
		got, err := os.ReadFile(filepath.Join(staged, name))
		if err != nil || string(got) != want {
			t.Errorf("%s is %q, %v", name, got, err)
		}
	}
	for _, name := range []string{"other.cnf", "x.pem", "db/x.pem", NoStartMarkerName} {
		if exists(filepath.Join(staged, name)) {
			t.Errorf("%s was copied", name)
		}
	}
	var st unix.Stat_t
	must(t, unix.Lstat(filepath.Join(staged, "server-key.pem"), &st))
	if st.Uid != uint32(sUID) || st.Gid != uint32(sGID) || st.Mode&0o777 != 0o600 {
		t.Errorf("the key has owner %d:%d, mode %o", st.Uid, st.Gid, st.Mode&0o777)
	}
}

func TestApplyOwnershipRefusesUnsafeFiles(t *testing.T) {
	for name, c := range map[string]struct {
		plant    func(t *testing.T, p StagingArea, victim string)
		preserve []string
		text     string
	}{
		"symbolic link": {func(t *testing.T, p StagingArea, victim string) {
			must(t, os.Symlink(victim, filepath.Join(p.Path(NameNew), "db", "link")))
		}, nil, "is a symbolic link"},
		"hard link": {func(t *testing.T, p StagingArea, victim string) {
			must(t, os.Link(victim, filepath.Join(p.Path(NameNew), "link")))
		}, nil, "hard links"},
		"pipe": {func(t *testing.T, p StagingArea, _ string) {
			must(t, unix.Mkfifo(filepath.Join(p.Path(NameNew), "pipe"), 0o600))
		}, nil, "neither a file nor a directory"},
		"preserved link": {func(t *testing.T, p StagingArea, victim string) {
			must(t, os.Symlink(victim, filepath.Join(p.Live.Path, "ca.pem")))
		}, []string{"*.pem"}, "symbolic link"},
		"preserved pipe": {func(t *testing.T, p StagingArea, _ string) {
			must(t, unix.Mkfifo(filepath.Join(p.Live.Path, "ca.pem"), 0o600))
		}, []string{"*.pem"}, "not a regular file"},
		"preserved file is too large": {func(t *testing.T, p StagingArea, _ string) {
			must(t, os.Truncate(filepath.Join(p.Live.Path, "ibdata1"), MaxSmallFileBytes+1))
		}, []string{"ibdata*"}, "exceeds the size limit"},
		"path as pattern": {func(*testing.T, StagingArea, string) {}, []string{"../*"}, "invalid file name pattern"},
		"broken pattern":  {func(*testing.T, StagingArea, string) {}, []string{"["}, "invalid file name pattern"},
	} {
		t.Run(name, func(t *testing.T) {
			p, base := setUp(t)
			newDatadir(t, p.Path(NameNew), "new")
			victim := filepath.Join(base, "victim")
			writeFile(t, victim, "precious")
			before := snapshot(t, victim)
			c.plant(t, p, victim)
			// CheckPreservedFiles reports the problems in the live datadir in advance.
			live := snapshot(t, p.Live.Path)
			if early := CheckPreservedFiles(p.Live, c.preserve); c.preserve == nil {
				must(t, early)
			} else {
				wantError(t, early, c.text)
			}
			if after := snapshot(t, p.Live.Path); after != live {
				t.Errorf("looking changed the datadir: %s", after)
			}
			wantError(t, ApplyOwnership(t.Context(), mustRef(t, p.Path(NameNew)), p.Live, c.preserve), c.text)
			if after := snapshot(t, victim); after != before {
				t.Errorf("victim changed: %s", after)
			}
		})
	}
}

func TestApplyOwnershipRefusesLiveDatadir(t *testing.T) {
	p, _ := setUp(t)
	wantError(t, ApplyOwnership(t.Context(), p.Live.Ref, p.Live, nil), "live datadir")
}

// If the kernel does not allow setting a label, this test checks that a missing label is not an error.
func TestApplyOwnershipCopiesSELinuxLabel(t *testing.T) {
	p, _ := setUp(t)
	const label = "system_u:object_r:mysqld_db_t:s0"
	want := ""
	if unix.Setxattr(p.Live.Path, "security.selinux", []byte(label), 0) == nil {
		want = label
	}
	live, err := Inspect(p.Live.Path)
	must(t, err)
	if live.SELinuxLabel != want {
		t.Fatalf("label is %q, wanted %q", live.SELinuxLabel, want)
	}
	newDatadir(t, p.Path(NameNew), "new")
	must(t, ApplyOwnership(t.Context(), mustRef(t, p.Path(NameNew)), live, nil))
	for _, name := range []string{"", "ibdata1", "db", "db/t.ibd"} {
		path := filepath.Join(p.Path(NameNew), name)
		got, err := openDir(t, filepath.Dir(path)).OwnerOf(filepath.Base(path))
		if err != nil || got.SELinuxLabel != want {
			t.Errorf("%q has label %q, %v", name, got.SELinuxLabel, err)
		}
	}
}

// Preserved files in subdirectories are copied, and output directories are created, each with its owner and mode.
// Nothing else in those directories is copied, and no link is followed.
func TestApplyOwnershipPreservesSubdirectories(t *testing.T) {
	p, base := setUp(t)
	live, staged := p.Live.Path, p.Path(NameNew)
	newDatadir(t, staged, "new")
	for _, dir := range []string{"tls", "tmp", "certs"} {
		must(t, os.Mkdir(filepath.Join(live, dir), 0o700))
	}
	writeFile(t, filepath.Join(live, "tls", "server.crt"), "certificate")
	writeFile(t, filepath.Join(live, "tls", "other"), "no")
	writeFile(t, filepath.Join(live, "tmp", "big"), "no")
	writeFile(t, filepath.Join(live, "certs", "a.pem"), "a")
	preserve := []string{"tls/server.crt", "tmp/", "certs/", "certs/*", "none/x", "none/"}
	must(t, CheckPreservedFiles(p.Live, preserve))
	for range 2 { // again after a crash
		must(t, ApplyOwnership(t.Context(), mustRef(t, staged), p.Live, preserve))
	}
	for name, there := range map[string]bool{"tls/server.crt": true, "tls/other": false, "tmp": true, "tmp/big": false, "certs/a.pem": true, "none": false} {
		if exists(filepath.Join(staged, name)) != there {
			t.Errorf("%s is in the copy: %t", name, !there)
		}
	}
	var st unix.Stat_t
	must(t, unix.Lstat(filepath.Join(staged, "tmp"), &st))
	if st.Mode&0o777 != 0o700 {
		t.Errorf("the directory has mode %o", st.Mode&0o777)
	}
	must(t, os.RemoveAll(filepath.Join(live, "tls")))
	must(t, os.Symlink(base, filepath.Join(live, "tls")))
	for _, bad := range [][]string{{"tls/server.crt"}, {"../x"}, {"certs/../x"}, {"/etc/x"}, {"certs//a"}} {
		if err := CheckPreservedFiles(p.Live, bad); err == nil {
			t.Errorf("%q can be preserved", bad)
		}
		if err := ApplyOwnership(t.Context(), mustRef(t, staged), p.Live, bad); err == nil {
			t.Errorf("%q is preserved", bad)
		}
	}
}
