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

	"resilver/watchdog/sys/asuser"

	"golang.org/x/sys/unix"
)

// File is one file of a backup, by its path in it.
type File struct {
	Path   string `json:"path"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
}

// Keeping is a copy that is to be left as a backup: in Into/ID, with data/ and
// manifest.json.
type Keeping struct {
	Into     Ref // see BackupInto
	ID       string
	Copy     Ref      // in the staging area
	Leave    []string // files that do not go with it, as Own takes them
	Manifest func([]File) ([]byte, error)
	MinFree  func(total int64) int64 // bytes to keep free on a file system of that size
	At       func(point string)      // for crash tests
}

// BackupInto is the directory that the operator names for backups: one of those
// allowed, or below one of them, that exists, wherever links lead. Only its
// owner and its group may write to it.
func BackupInto(path string, allowed []string) (into Ref, err error) {
	err = withReal(path, func(dir *asuser.Dir) error {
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
		into = Of(dir)
		return nil
	})
	return into, err
}

// Apart says that a directory for backups is neither in the datadir nor in the
// staging area.
func (p Place) Apart(into Ref) error {
	for _, mine := range []string{p.Live.Path, p.Root} {
		if Within(into.Path, mine) {
			return fmt.Errorf("%s is inside %s", into.Path, mine)
		}
	}
	return nil
}

func unkept(id string) string { return ".resilver-" + id }

// Unkept is where Keep leaves what did not come to its end.
func Unkept(into Ref, id string) string { return filepath.Join(into.Path, unkept(id)) }

// Keep leaves the copy as a backup and returns its path. The name appears only
// when everything under it is written and synced; on the file system of the
// copy nothing is written twice. After an error DropUnkept removes what there
// is of it.
func (p Place) Keep(ctx context.Context, k Keeping) (_ string, err error) {
	defer explain(&err, "save the backup")
	if live, err := RefOf(p.Live.Path); err != nil || live.Same(k.Copy) || k.Copy.Path != p.Path(NameNew) {
		return "", errors.Join(fmt.Errorf("%s is not a staged clone", k.Copy.Path), err)
	}
	if err := errors.Join(CheckID(k.ID), p.Apart(k.Into)); err != nil {
		return "", err
	}
	if err = k.Copy.With(idle); err == nil {
		err = k.Copy.With(func(dir *asuser.Dir) error { return leave(dir, k.Leave) })
	}
	if err != nil {
		return "", err
	}
	return filepath.Join(k.Into.Path, k.ID), k.Into.With(func(into *asuser.Dir) error {
		dir, err := into.Mkdir(unkept(k.ID), 0o700, asuser.Owner{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())})
		if err != nil {
			return err
		}
		defer dir.Close()
		if err := asuser.With(p.Root, func(area *asuser.Dir) error { return k.fill(ctx, area, dir) }); err != nil {
			return err
		}
		k.At("keep.written")
		return errors.Join(into.Rename(unkept(k.ID), into, k.ID), into.Sync())
	})
}

// fill brings the copy into dir as data: by its name where it is on the same
// file system, else byte by byte. Then it writes the manifest.
func (k Keeping) fill(ctx context.Context, area, dir *asuser.Dir) error {
	var sums []*summed
	how := asuser.Copying{As: "data", Sync: true, Tee: func(path string) io.Writer {
		sums = append(sums, &summed{Hash: sha256.New(), path: path})
		return sums[len(sums)-1]
	}}
	err := area.Rename(NameNew, dir, how.As)
	if err == nil {
		err = errors.Join(area.Sync(), dir.Copy(ctx, how.As, how))
	} else if how.To = dir; errors.Is(err, unix.EXDEV) {
		if err = Enough(area, []string{NameNew}, dir.Path, k.MinFree); err == nil {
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

// summed is a file that is being read.
type summed struct {
	hash.Hash
	path  string
	bytes int64
}

func (s *summed) Write(b []byte) (int, error) {
	s.bytes += int64(len(b))
	return s.Hash.Write(b)
}

// DropUnkept removes what Keep has left that did not come to its end. Where
// another directory is at the path it fails with ErrOther, and touches nothing.
func DropUnkept(into Ref, id string) (err error) {
	defer explain(&err, "remove an unfinished backup")
	now, err := RefOf(into.Path)
	if err := errors.Join(CheckID(id), err); err != nil {
		return err
	}
	if now.Ino != into.Ino {
		return fmt.Errorf("%w: expected %s, found %s", ErrOther, into, now)
	}
	left, err := RefOf(filepath.Join(into.Path, unkept(id)))
	if errors.Is(err, os.ErrNotExist) {
		return nil // kept, or never begun
	}
	if err != nil {
		return err
	}
	return left.remove()
}
