package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"resilver/healing/regular"
)

// What a copy gets of the live datadir (preserve) are small files at its top, by
// names or patterns (path.Match). With a slash it is a path: dir/name and dir/*
// are files of that directory, and dir/ is the directory alone, which a server
// wants to write to. A path or name that is not there is fine.

// CanPreserve looks for what Own would refuse of the files that preserve names,
// and changes nothing: a copy of hours must not end there. A failure is a
// *PlaceError that says how to mend it.
func CanPreserve(live Dir, preserve []string) error {
	dir, err := live.open()
	if err != nil {
		return err
	}
	defer dir.Close()
	return canPreserve(dir, preserve)
}

func canPreserve(dir *os.File, preserve []string) error {
	files, err := preserved(dir, preserve)
	if err != nil {
		return err
	}
	for _, name := range files {
		f, _, err := openSmall(dir, name)
		switch {
		case errors.Is(err, fs.ErrNotExist): // its owner has just replaced it
		case err != nil:
			return &PlaceError{Reason: fmt.Sprintf("%v, and cannot be brought into a copy: put a plain file there that the sidecar can read, or take its name out of rebuild.preserve and the server's options", err)}
		default:
			_ = f.Close()
		}
	}
	return below(dir, preserve, func(sub *os.File, rest string) error {
		if rest == "" {
			return nil
		}
		return canPreserve(sub, []string{rest})
	})
}

// preserved are the names at the top of dir that preserve means.
func preserved(dir *os.File, preserve []string) ([]string, error) {
	for _, pattern := range preserve {
		if _, err := path.Match(pattern, ""); err != nil || path.Clean("/"+pattern) != "/"+strings.TrimSuffix(pattern, "/") {
			return nil, fmt.Errorf("preserve %q: it is not a pattern of file names", pattern)
		}
	}
	entries, err := names(dir)
	slices.Sort(entries)
	return slices.DeleteFunc(entries, func(name string) bool {
		return name == MarkerName || !slices.ContainsFunc(preserve, func(pattern string) bool {
			ok, _ := path.Match(pattern, name)
			return ok
		})
	}), err
}

// below calls do for each path of preserve whose first directory is in dir, with
// that directory and the rest of the path. No link is followed.
func below(dir *os.File, preserve []string, do func(sub *os.File, rest string) error) error {
	for _, pattern := range preserve {
		first, rest, deeper := strings.Cut(pattern, "/")
		if !deeper {
			continue
		}
		sub, err := openDirAt(dir, first)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return placeError(err)
		}
		err = do(sub, rest)
		_ = sub.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// preserveFiles copies what preserve means from one directory to another.
func preserveFiles(from, to *os.File, preserve []string, label string) error {
	files, err := preserved(from, preserve)
	if err != nil {
		return err
	}
	for _, name := range files {
		if err := preserveFile(from, to, name, label); err != nil {
			return fmt.Errorf("preserve %s: %w", name, err)
		}
	}
	return below(from, preserve, func(sub *os.File, rest string) error {
		into, err := sameDirectory(sub, to, label)
		if err != nil {
			return err
		}
		defer into.Close()
		if rest == "" {
			return nil
		}
		return preserveFiles(sub, into, []string{rest}, label)
	})
}

// sameDirectory opens the directory of that name in to, and makes it where it is
// missing, with owner and mode of the one that is given.
func sameDirectory(like, to *os.File, label string) (*os.File, error) {
	name := path.Base(like.Name())
	dir, err := openDirAt(to, name)
	if !errors.Is(err, fs.ErrNotExist) {
		return dir, err
	}
	st, err := statFile(like)
	if err != nil {
		return nil, err
	}
	if dir, err = makeDirAt(to, name); err != nil {
		return nil, err
	}
	if err := errors.Join((owning{uid: st.Uid, gid: st.Gid, label: label}).dress(dir, st.Mode&0o777), to.Sync()); err != nil {
		_ = dir.Close()
		return nil, err
	}
	return dir, nil
}

func preserveFile(from, to *os.File, name, label string) error {
	f, st, err := openSmall(from, name)
	if err != nil {
		return err
	}
	data, err := regular.ReadAll(f, maxSmall)
	if err != nil {
		return err
	}
	return replaceFile(to, name, data, st.Mode&0o777, &owning{uid: st.Uid, gid: st.Gid, label: label})
}

// leave removes the files that preserve means; directories stay.
func leave(dir *os.File, preserve []string) error {
	files, err := preserved(dir, preserve)
	if err != nil {
		return err
	}
	for _, name := range files {
		err := unix.Unlinkat(int(dir.Fd()), name, 0)
		if err != nil && !errors.Is(err, unix.EISDIR) { // a schema of that name is data
			return &os.PathError{Op: "remove", Path: path.Join(dir.Name(), name), Err: err}
		}
	}
	err = below(dir, preserve, func(sub *os.File, rest string) error {
		if rest == "" {
			return nil
		}
		return leave(sub, []string{rest})
	})
	return errors.Join(err, dir.Sync())
}
