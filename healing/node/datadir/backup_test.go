package datadir

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// setUpBackup creates a staged clone and a directory for backups, on the same file system or on another one.
func setUpBackup(t *testing.T, otherFileSystem bool) (StagingArea, BackupOptions) {
	t.Helper()
	staging, base := setUp(t)
	newDatadir(t, staging.Path(NameNew), "new")
	if otherFileSystem {
		var err error
		if base, err = os.MkdirTemp("/dev/shm", "resilver-test-"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = os.RemoveAll(base) })
	}
	backupDir := filepath.Join(base, "backups")
	must(t, os.Mkdir(backupDir, 0o755))
	ref, err := ResolveBackupDir(backupDir, []string{base})
	must(t, err)
	clone := mustRef(t, staging.Path(NameNew))
	if (ref.Dev != clone.Dev) != otherFileSystem {
		t.Fatal("/dev/shm is on the same file system as the temporary directory: the copy is not tried")
	}

	return staging, BackupOptions{
		Dir:       ref,
		ID:        "r1",
		Clone:     clone,
		Exclude:   []string{"auto.cnf", "*.pem", "d?"},
		MinFree:   func(int64) int64 { return 0 },
		Manifest:  func([]BackupFile) ([]byte, error) { return []byte("{}"), nil },
		Failpoint: func(string) {},
	}
}

func TestSaveBackupWritesDataAndManifest(t *testing.T) {
	for _, elsewhere := range []bool{false, true} {
		p, k := setUpBackup(t, elsewhere)
		want := snapshot(t, k.Clone.Path)
		writeFile(t, filepath.Join(k.Clone.Path, "auto.cnf"), "uuid")
		writeFile(t, filepath.Join(k.Clone.Path, "private_key.pem"), "secret")
		live := snapshot(t, p.Live.Path)
		var files []BackupFile
		k.Manifest = func(fs []BackupFile) ([]byte, error) { files = fs; return []byte("manifest"), nil }
		named := filepath.Join(k.Dir.Path, k.ID)
		k.Failpoint = func(string) {
			if exists(named) {
				t.Error("the name is there before all is written")
			}
		}
		path, err := p.SaveBackup(t.Context(), k)
		must(t, err)
		if path != named {
			t.Errorf("kept in %s, want %s", path, named)
		}
		if got := snapshot(t, filepath.Join(path, "data")); got != want {
			t.Errorf("elsewhere %t: kept\n%swant\n%s", elsewhere, got, want)
		}
		sum := sha256.Sum256([]byte("new"))
		if len(files) != 3 || files[0].Path != "db/t.ibd" || files[0].Bytes != 3 || files[0].SHA256 != hex.EncodeToString(sum[:]) {
			t.Errorf("files: %+v", files)
		}
		if got := snapshot(t, p.Live.Path); got != live {
			t.Error("the live datadir has changed")
		}
		must(t, p.Discard(k.Clone))
		must(t, RemovePartialBackup(k.Dir, k.ID)) // must not remove the completed backup
		if !exists(filepath.Join(path, "manifest.json")) {
			t.Error("the backup is gone")
		}
		info, err := os.Stat(path)
		must(t, err)
		if info.Mode().Perm() != 0o700 {
			t.Errorf("the backup's mode is %o", info.Mode().Perm())
		}
	}
}

// Whatever makes SaveBackup fail, no backup gets the final name, and RemovePartialBackup removes all that is left.
func TestFailedBackupLeavesNothingAfterCleanup(t *testing.T) {
	gone := errors.New("no manifest")
	for name, spoil := range map[string]func(*testing.T, *BackupOptions) context.Context{
		"no manifest": func(t *testing.T, k *BackupOptions) context.Context {
			k.Manifest = func([]BackupFile) ([]byte, error) { return nil, gone }
			return t.Context()
		},
		"cancelled": func(t *testing.T, _ *BackupOptions) context.Context {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			return ctx
		},
		"symbolic link in the clone": func(t *testing.T, k *BackupOptions) context.Context {
			must(t, os.Symlink("/etc/passwd", filepath.Join(k.Clone.Path, "zz")))
			return t.Context()
		},
		"FIFO in the clone": func(t *testing.T, k *BackupOptions) context.Context {
			must(t, mkfifo(filepath.Join(k.Clone.Path, "zz")))
			return t.Context()
		},
	} {
		for _, elsewhere := range []bool{false, true} {
			p, k := setUpBackup(t, elsewhere)
			ctx := spoil(t, &k)
			if path, err := p.SaveBackup(ctx, k); err == nil {
				t.Errorf("%s: kept in %s", name, path)
			}
			must(t, RemovePartialBackup(k.Dir, k.ID))
			left, err := os.ReadDir(k.Dir.Path)
			must(t, err)
			if len(left) != 0 {
				t.Errorf("%s: %s is left", name, left[0].Name())
			}
			must(t, p.Discard(k.Clone))
		}
	}
}

func TestSaveBackupRefusesUnsuitableDestination(t *testing.T) {
	p, k := setUpBackup(t, false)
	writeFile(t, filepath.Join(k.Dir.Path, "r1", "data"), "an older backup")
	_, err := p.SaveBackup(t.Context(), k)
	wantError(t, err, "file exists")
	if !exists(filepath.Join(k.Dir.Path, "r1", "data")) {
		t.Error("the older one is gone")
	}
	must(t, RemovePartialBackup(k.Dir, k.ID))

	p, k = setUpBackup(t, true)
	k.MinFree = func(int64) int64 { return 1 << 60 }
	_, err = p.SaveBackup(t.Context(), k)
	wantError(t, err, "must stay free")
	must(t, RemovePartialBackup(k.Dir, k.ID))

	p, k = setUpBackup(t, false)
	must(t, os.Rename(k.Dir.Path, k.Dir.Path+"2"))
	must(t, os.Mkdir(k.Dir.Path, 0o755))
	_, err = p.SaveBackup(t.Context(), k)
	if !errors.Is(err, ErrDirReplaced) {
		t.Errorf("into another directory: %v", err)
	}
	if err := RemovePartialBackup(k.Dir, k.ID); !errors.Is(err, ErrDirReplaced) {
		t.Errorf("dropped in another directory: %v", err)
	}
	for _, inside := range []string{p.Live.Path, filepath.Join(p.Root, NameOld)} {
		k.Dir = mustRef(t, inside)
		_, err = p.SaveBackup(t.Context(), k)
		wantError(t, err, " is inside ")
	}
}

// SaveBackup refuses the live datadir even under the path of the staged clone.
func TestSaveBackupRefusesLiveDatadir(t *testing.T) {
	p, k := setUpBackup(t, false)
	live := snapshot(t, p.Live.Path)
	disguised := p.Live.Ref
	disguised.Path = p.Path(NameNew)
	for _, copied := range []Ref{p.Live.Ref, disguised, {Path: p.Path(NameNew), Dev: k.Clone.Dev, Ino: k.Clone.Ino + 1000000}, {}} {
		k.Clone = copied
		if path, err := p.SaveBackup(t.Context(), k); err == nil {
			t.Errorf("%s: kept in %s", copied, path)
		}
		must(t, RemovePartialBackup(k.Dir, k.ID))
	}
	if got := snapshot(t, p.Live.Path); got != live {
		t.Error("the live datadir has changed")
	}
}

func TestResolveBackupDirAcceptsOnlyAllowedDirs(t *testing.T) {
	base, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	dirs := filepath.Join(base, "backups")
	writeFile(t, filepath.Join(dirs, "weekly", "x"), "")
	writeFile(t, filepath.Join(base, "backups-of-others", "x"), "")
	must(t, os.Mkdir(filepath.Join(dirs, "open"), 0o755))
	must(t, os.Chmod(filepath.Join(dirs, "open"), 0o777))
	must(t, os.Symlink(filepath.Join(base, "backups-of-others"), filepath.Join(dirs, "out")))
	must(t, os.Symlink(dirs, filepath.Join(base, "link")))
	for dir, want := range map[string]string{
		dirs:                                     "",
		dirs + "/":                               "",
		filepath.Join(dirs, "weekly"):            "",
		filepath.Join(base, "link", "weekly"):    "",
		filepath.Join(base, "backups-of-others"): "is outside the allowed directories",
		filepath.Join(dirs, "out"):               "is outside the allowed directories",
		base:                                     "is outside the allowed directories",
		filepath.Join(dirs, "nothing"):           "no such file",
		filepath.Join(dirs, "weekly", "x"):       "not a directory",
		filepath.Join(dirs, "open"):              "world-writable",
		dirs + "/../backups-of-others":           "not a clean path",
		"backups":                                "not an absolute path",
		"":                                       "empty",
	} {
		ref, err := ResolveBackupDir(dir, []string{"/nonexistent", dirs})
		switch {
		case want == "" && (err != nil || ref.Ino == 0 || !strings.HasPrefix(ref.Path, dirs)):
			t.Errorf("%s: %v, %v", dir, ref, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%s: %v, %v; want %q", dir, ref, err, want)
		}
	}
	if _, err := ResolveBackupDir(dirs, nil); err == nil {
		t.Error("allowed although nothing is")
	}
}

func mkfifo(path string) error { return unix.Mkfifo(path, 0o600) }

// A backup holds the rebuild lease until SaveBackup returns.
func TestCancelledBackupDoesNotWaitForAHungDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		staging, opts := setUpBackup(t, true)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		opts.Failpoint = func(string) {
			cancel()
			time.Sleep(time.Hour)
		}

		began := time.Now()
		_, err := staging.SaveBackup(ctx, opts)
		if took := time.Since(began); !errors.Is(err, context.Canceled) || took > time.Minute {
			t.Errorf("%v after %s", err, took)
		}

		time.Sleep(2 * time.Hour)
		if exists(filepath.Join(opts.Dir.Path, opts.ID)) {
			t.Error("the cancelled backup was completed later")
		}
	})
}
