package datadir

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/safefile"
)

// ApplyOwnership makes a staged tree look as the live datadir does: owner, group and
// SELinux label everywhere, the top directory included, and the top
// directory's mode. Then it copies what preserve means from the live datadir; each keeps its
// own owner and mode. These are small files at its top, by names or patterns (path.Match), such
// as auto.cnf or *.pem. With a slash it is a path: dir/name and dir/* are files of that
// directory, and dir/ is the directory alone, which a server wants to write to. What is not
// there is fine.
//
// It refuses a staged tree with symbolic links, hard links, special files or
// another file system in it, and a preserved name that is not a small regular
// file. It ends with ctx; a second call does the rest.
func ApplyOwnership(ctx context.Context, staged Ref, live Dir, preserve []string) (err error) {
	defer wrapError(&err, "set ownership of the staged clone")
	if staged.Same(live.Ref) {
		return errors.New("it is the live datadir")
	}
	if live.MountPoint {
		live.Mode &= 0o777 // of the copy only the entries are taken, and more may not be allowed
	}
	return staged.With(func(dir *asuser.Dir) error {
		names, err := dir.Names()
		if err == nil {
			err = dir.ChownTree(ctx, live.Owner, names...)
		}
		if err == nil {
			err = dir.SetOwnerAndMode(live.Owner, live.Mode)
		}
		if err != nil {
			return err
		}
		return errors.Join(live.With(func(from *asuser.Dir) error { return copyPreserved(from, dir, preserve, live.SELinuxLabel) }), dir.Sync())
	})
}

// copyPreserved copies what preserve means from one directory to another.
func copyPreserved(from, to *asuser.Dir, preserve []string, label string) error {
	like := func(i asuser.Info) asuser.Owner { return asuser.Owner{UID: i.Uid, GID: i.Gid, SELinuxLabel: label} }
	return walkMatching(from, preserve, func(name string) error {
		data, info, err := readSmallFile(from, name)
		if err == nil {
			err = to.WriteFor(like(info), name, data, info.Mode)
		}
		wrapError(&err, "preserve %s", name)
		return err
	}, func(sub *asuser.Dir, rest []string) error {
		name := path.Base(sub.Path)
		into, err := asuser.Open(to.Join(name))
		if errors.Is(err, fs.ErrNotExist) {
			into, err = to.Mkdir(name, sub.Mode&0o777, like(sub.Info))
		}
		if err != nil {
			return err
		}
		defer into.Close()
		return copyPreserved(sub, into, rest, label)
	})
}

// CanPreserve looks for what Own would refuse of the files that preserve names,
// and changes nothing: a copy of hours must not end there. A failure is a
// *LayoutError that says how to mend it.
func CanPreserve(live Dir, preserve []string) error {
	return live.With(func(dir *asuser.Dir) error { return checkPreserved(dir, preserve) })
}

func checkPreserved(dir *asuser.Dir, preserve []string) error {
	return walkMatching(dir, preserve, func(name string) error {
		if _, _, err := readSmallFile(dir, name); err != nil && !errors.Is(err, fs.ErrNotExist) { // else its owner has just replaced it
			return &LayoutError{Reason: fmt.Sprintf("%v, so it cannot be copied into the clone: replace it with a regular file that the sidecar can read, or remove it from rebuild.preserve and the mysqld options", err)}
		}
		return nil
	}, checkPreserved)
}

// ChecksumPreserved is a checksum of the files that preserve means.
func ChecksumPreserved(live Ref, preserve []string) (string, error) {
	sum := sha256.New()
	var add func(dir *asuser.Dir, preserve []string) error
	add = func(dir *asuser.Dir, preserve []string) error {
		return walkMatching(dir, preserve, func(name string) error {
			data, _, err := readSmallFile(dir, name)
			fmt.Fprintf(sum, "%s %x\n", dir.Join(name), sha256.Sum256(data))
			return err
		}, add)
	}
	err := live.With(func(dir *asuser.Dir) error { return add(dir, preserve) })
	return hex.EncodeToString(sum.Sum(nil)), err
}

// removeMatching removes the files that preserve means; directories stay.
func removeMatching(dir *asuser.Dir, preserve []string) error {
	err := walkMatching(dir, preserve, func(name string) error {
		if info, _ := dir.Stat(name); info.IsDir() { // a schema of that name is data
			return nil
		}
		return dir.Remove(name)
	}, removeMatching)
	return errors.Join(err, dir.Sync())
}

// walkMatching calls file for each name in dir that preserve means, and below for each of its paths
// whose first directory is there, with the rest of the path, if any.
func walkMatching(dir *asuser.Dir, preserve []string, file func(name string) error, below func(sub *asuser.Dir, rest []string) error) error {
	for _, pattern := range preserve {
		if _, err := path.Match(pattern, ""); err != nil || path.Clean("/"+pattern) != "/"+strings.TrimSuffix(pattern, "/") {
			return fmt.Errorf("preserve %q: invalid file name pattern", pattern)
		}
	}
	names, err := dir.Names()
	for _, name := range names {
		meant := slices.ContainsFunc(preserve, func(pattern string) bool { is, _ := path.Match(pattern, name); return is })
		if err == nil && meant && name != MarkerName {
			err = file(name)
		}
	}
	for _, pattern := range preserve {
		first, rest, deeper := strings.Cut(pattern, "/")
		if err != nil || !deeper {
			continue
		}
		sub, unopened := asuser.Open(dir.Join(first))
		if errors.Is(unopened, fs.ErrNotExist) {
			continue
		}
		if unopened != nil {
			return WrapLayoutError(unopened)
		}
		err = below(sub, slices.DeleteFunc([]string{rest}, func(s string) bool { return s == "" }))
		sub.Close()
	}
	return err
}

// readSmallFile reads a small file, whoever's it is.
func readSmallFile(dir *asuser.Dir, name string) ([]byte, asuser.Info, error) {
	f, info, err := dir.OpenAny(name, os.O_RDONLY)
	if err != nil {
		return nil, info, err
	}
	data, err := safefile.ReadAll(f, MaxSmallFileBytes)
	return data, info, err
}
