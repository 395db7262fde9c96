package datadir

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/stall"

	"golang.org/x/sys/unix"
)

// File is one file of a backup, by its path in it.
type File struct {
	Path   string `json:"path"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
}

// BackupOptions is a copy that is to be left as a backup: in Into/ID, with data/ and
// manifest.json.
type BackupOptions struct {
	Dir       Ref // see ResolveBackupDir
	ID        string
	Copy      Ref      // in the staging area
	Exclude   []string // files that do not go with it, as Own takes them
	Manifest  func([]File) ([]byte, error)
	MinFree   func(total int64) int64 // bytes to keep free on a file system of that size
	Failpoint func(point string)      // for crash tests
}

// ResolveBackupDir is the directory that the operator names for backups: one of those
// allowed, or below one of them, that exists, wherever links lead. Only its
// owner and its group may write to it.
func ResolveBackupDir(path string, allowed []string) (into Ref, err error) {
	err = withResolvedDir(path, func(dir *asuser.Dir) error {
		inside := func(top string) bool {
			top, err := filepath.EvalSymlinks(top)
			return err == nil && Within(dir.Path, top)
		}
		if !slices.ContainsFunc(allowed, inside) {
			return fmt.Errorf("%s is outside the allowed directories: %s", path, strings.Join(allowed, ", "))
		}
		if dir.Mode&0o002 != 0 {
			return fmt.Errorf("%s is world-writable", path)
		}
		into = RefOfDir(dir)
		return nil
	})
	return into, err
}

// CheckBackupDir says that a directory for backups is neither in the datadir nor in the
// staging area.
func (p StagingArea) CheckBackupDir(into Ref) error {
	for _, mine := range []string{p.Live.Path, p.Root} {
		if Within(into.Path, mine) {
			return fmt.Errorf("%s is inside %s", into.Path, mine)
		}
	}
	return nil
}

func partialBackupName(id string) string { return ".resilver-" + id }

// PartialBackupPath is where Keep leaves what did not come to its end.
func PartialBackupPath(into Ref, id string) string {
	return filepath.Join(into.Path, partialBackupName(id))
}

// SaveBackup leaves the copy as a backup and returns its path. The name appears only
// when everything under it is written and synced; on the file system of the
// copy nothing is written twice. After an error RemovePartialBackup removes what there
// is of it.
func (p StagingArea) SaveBackup(ctx context.Context, k BackupOptions) (_ string, err error) {
	defer wrapError(&err, "save the backup")
	if live, err := RefOf(p.Live.Path); err != nil || live.Same(k.Copy) || k.Copy.Path != p.Path(NameNew) {
		return "", errors.Join(fmt.Errorf("%s is not a staged clone", k.Copy.Path), err)
	}
	if err := errors.Join(CheckID(k.ID), p.CheckBackupDir(k.Dir)); err != nil {
		return "", err
	}
	if err = k.Copy.With(checkNotInUse); err == nil {
		err = k.Copy.With(func(dir *asuser.Dir) error { return removeMatching(dir, k.Exclude) })
	}
	if err != nil {
		return "", err
	}
	return filepath.Join(k.Dir.Path, k.ID), k.Dir.With(func(into *asuser.Dir) error {
		dir, err := into.Mkdir(partialBackupName(k.ID), 0o700, asuser.Owner{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())})
		if err != nil {
			return err
		}
		defer dir.Close()
		if err := asuser.With(p.Root, func(area *asuser.Dir) error { return k.writeContents(ctx, area, dir) }); err != nil {
			return err
		}
		k.Failpoint("keep.written")
		return errors.Join(into.Rename(partialBackupName(k.ID), into, k.ID), into.Sync())
	})
}

// writeContents brings the copy into dir as data: by its name where it is on the same
// file system, else byte by byte. Then it writes the manifest.
func (k BackupOptions) writeContents(ctx context.Context, area, dir *asuser.Dir) error {
	progress := &copyProgress{ctx: ctx, started: time.Now()}
	defer stall.Report(ctx, stall.Status{})

	var sums []*hashedFile
	how := asuser.CopyOptions{As: "data", Sync: true, Tee: func(path string) io.Writer {
		sums = append(sums, &hashedFile{Hash: sha256.New(), path: path})
		return io.MultiWriter(sums[len(sums)-1], progress)
	}}
	err := area.Rename(NameNew, dir, how.As)
	if err == nil {
		err = errors.Join(area.Sync(), dir.Copy(ctx, how.As, how))
	} else if how.To = dir; errors.Is(err, unix.EXDEV) {
		if err = CheckSpace(area, []string{NameNew}, dir.Path, k.MinFree); err == nil {
			err = area.Copy(ctx, NameNew, how)
		}
	}
	if err != nil {
		return err
	}
	var files []File
	for _, s := range sums {
		files = append(files, File{Path: s.path, Bytes: s.bytes, SHA256: hex.EncodeToString(s.Sum(nil))})
	}
	manifest, err := k.Manifest(files)
	if err != nil {
		return err
	}
	return dir.Write("manifest.json", manifest, 0o600)
}

// copyProgress reports the bytes that are written to it as progress.
type copyProgress struct {
	ctx     context.Context
	started time.Time
	bytes   int64
}

func (p *copyProgress) Write(b []byte) (int, error) {
	p.bytes += int64(len(b))
	stall.Report(p.ctx, stall.Status{Activity: "saving the backup", Bytes: p.bytes, Elapsed: time.Since(p.started), Advanced: true})
	return len(b), nil
}

// hashedFile is a file that is being read.
type hashedFile struct {
	hash.Hash
	path  string
	bytes int64
}

func (s *hashedFile) Write(b []byte) (int, error) {
	s.bytes += int64(len(b))
	return s.Hash.Write(b)
}

// RemovePartialBackup removes what Keep has left that did not come to its end. Where
// another directory is at the path it fails with ErrDirReplaced, and touches nothing.
func RemovePartialBackup(into Ref, id string) (err error) {
	defer wrapError(&err, "remove an unfinished backup")
	now, err := RefOf(into.Path)
	if err := errors.Join(CheckID(id), err); err != nil {
		return err
	}
	if now.Ino != into.Ino {
		return fmt.Errorf("%w: expected %s, found %s", ErrDirReplaced, into, now)
	}
	left, err := RefOf(filepath.Join(into.Path, partialBackupName(id)))
	if errors.Is(err, os.ErrNotExist) {
		return nil // kept, or never begun
	}
	if err != nil {
		return err
	}
	return left.remove()
}
