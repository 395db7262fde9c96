package datadir

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"resilver/watchdog/sys/asuser"
)

// ApplyOwnership gives every file and directory of a staged clone the owner, group and SELinux label of the live
// datadir, and gives its top directory the datadir's mode. It then copies some files from the live datadir into the
// clone. The parameter preserve selects them. They keep their own owner and mode. The file of mariadb-upgrade is never
// among them: it is written for the clone's own data.
//
// Each element of preserve is one of the following, and need not match anything:
//   - the name or pattern (see path.Match) of small files at the top of the datadir, such as auto.cnf or *.pem
//   - dir/name or dir/*, for files in a subdirectory
//   - dir/, for a directory that the server writes to; it is created without its contents
//
// ApplyOwnership refuses a clone that contains symbolic links, hard links, special files or another file system, and
// a preserved file that is not small and regular. It stops when ctx is cancelled; a second call completes the work.
func ApplyOwnership(ctx context.Context, staged Ref, live Dir, preserve []string) (err error) {
	defer wrapError(&err, "set ownership of the staged clone")

	if staged.Same(live.Ref) {
		return errors.New("it is the live datadir")
	}
	if live.MountPoint {
		// The clone's entries will be moved into the mount point, so the mode of its top directory does not matter.
		// Drop the special bits, which this process may not be allowed to set.
		live.Mode &= 0o777
	}

	return staged.With(func(clone *asuser.Dir) error {
		names, err := clone.Names()
		if err != nil {
			return err
		}
		if err := clone.ChownTree(ctx, live.Owner, names...); err != nil {
			return err
		}
		if err := clone.SetOwnerAndMode(live.Owner, live.Mode); err != nil {
			return err
		}
		if err := writeUpgradeInfo(clone, live.Owner); err != nil {
			return err
		}

		err = live.With(func(from *asuser.Dir) error { return copyPreserved(from, clone, preserve, live.SELinuxLabel) })
		return errors.Join(err, clone.Sync())
	})
}

// copyPreserved copies the files and directories that match the patterns from sourceDir, in the live datadir, to
// targetDir, in a clone. They keep their owner and mode, and get the given SELinux label.
func copyPreserved(sourceDir, targetDir *asuser.Dir, patterns []string, seLinuxLabel string) error {
	ownerOf := func(info asuser.Info) asuser.Owner {
		return asuser.Owner{UID: info.Uid, GID: info.Gid, SELinuxLabel: seLinuxLabel}
	}

	copyFile := func(name string) (err error) {
		defer wrapError(&err, "preserve %s", name)

		data, info, err := readSmallFile(sourceDir, name)
		if err != nil {
			return err
		}
		return targetDir.WriteFor(ownerOf(info), name, data, info.Mode)
	}

	copySubdir := func(subdir *asuser.Dir, subdirPatterns []string) error {
		name := path.Base(subdir.Path)
		target, err := asuser.Open(targetDir.Join(name))
		if errors.Is(err, fs.ErrNotExist) {
			target, err = targetDir.Mkdir(name, subdir.Mode&0o777, ownerOf(subdir.Info))
		}
		if err != nil {
			return err
		}
		defer target.Close()

		return copyPreserved(subdir, target, subdirPatterns, seLinuxLabel)
	}

	return walkMatching(sourceDir, patterns, copyFile, copySubdir)
}

// CheckPreservedFiles returns an error if a file that a rebuild must carry over from the live datadir into the clone
// cannot be copied. patterns select those files, as in ApplyOwnership. The check keeps a rebuild from failing in
// ApplyOwnership after hours of cloning. It changes nothing. For an unsuitable file, the error is a *LayoutError that
// says how to fix it.
func CheckPreservedFiles(live Dir, patterns []string) error {
	return live.With(func(dir *asuser.Dir) error { return checkPreserved(dir, patterns) })
}

// checkPreserved returns an error unless every file in dir that matches the patterns is small, regular and readable.
// These are the files that a rebuild must carry over into the clone.
func checkPreserved(dir *asuser.Dir, patterns []string) error {
	checkFile := func(name string) error {
		// A file that was listed can be missing if its owner is replacing it just now.
		if _, _, err := readSmallFile(dir, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return &LayoutError{Reason: fmt.Sprintf("%v, so it cannot be copied into the clone: replace it with a regular file that the sidecar can read, or remove it from rebuild.preserve and the mysqld options", err)}
		}
		return nil
	}
	return walkMatching(dir, patterns, checkFile, checkPreserved)
}

// ChecksumPreserved returns one checksum of the paths and contents of the preserved files, which a rebuild carries over
// from the live datadir into the clone. patterns select those files.
func ChecksumPreserved(live Ref, patterns []string) (string, error) {
	sum := sha256.New()

	var addDir func(dir *asuser.Dir, dirPatterns []string) error
	addDir = func(dir *asuser.Dir, dirPatterns []string) error {
		addFile := func(name string) error {
			data, _, err := readSmallFile(dir, name)
			fmt.Fprintf(sum, "%s %x\n", dir.Join(name), sha256.Sum256(data))
			return err
		}
		return walkMatching(dir, dirPatterns, addFile, addDir)
	}

	err := live.With(func(dir *asuser.Dir) error { return addDir(dir, patterns) })
	return hex.EncodeToString(sum.Sum(nil)), err
}

// removeMatching removes the files that match the patterns. It removes no directory.
func removeMatching(dir *asuser.Dir, patterns []string) error {
	removeFile := func(name string) error {
		if info, _ := dir.Stat(name); info.IsDir() {
			return nil // a schema whose name happens to match
		}
		return dir.Remove(name)
	}

	err := walkMatching(dir, patterns, removeFile, removeMatching)
	return errors.Join(err, dir.Sync())
}

// walkMatching visits the entries of dir that the patterns select, and stops at the first error. It calls visitFile for
// each entry whose name matches a pattern, except the files that describe the data and must stay with it. Then, for
// each pattern of the form subdir/rest whose subdir exists, it calls visitSubdir with rest as the only pattern. For a
// pattern of the form subdir/, visitSubdir gets no patterns.
func walkMatching(
	dir *asuser.Dir,
	patterns []string,
	visitFile func(name string) error,
	visitSubdir func(subdir *asuser.Dir, patterns []string) error,
) error {
	for _, pattern := range patterns {
		if !isValidPattern(pattern) {
			return fmt.Errorf("preserve %q: invalid file name pattern", pattern)
		}
	}

	names, err := dir.Names()
	if err != nil {
		return err
	}
	for _, name := range names {
		describesData := name == NoStartMarkerName || slices.Contains(upgradeInfoNames, name)
		if describesData || !matchesAny(patterns, name) {
			continue
		}
		if err := visitFile(name); err != nil {
			return err
		}
	}

	for _, pattern := range patterns {
		subdirName, rest, hasSubdir := strings.Cut(pattern, "/")
		if !hasSubdir {
			continue
		}
		subdir, err := asuser.Open(dir.Join(subdirName))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return WrapLayoutError(err)
		}

		var subdirPatterns []string
		if rest != "" {
			subdirPatterns = []string{rest}
		}
		err = visitSubdir(subdir, subdirPatterns)
		subdir.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// isValidPattern reports whether pattern is well-formed, relative and clean, so that it cannot lead out of the datadir.
func isValidPattern(pattern string) bool {
	_, err := path.Match(pattern, "")
	return err == nil && path.Clean("/"+pattern) == "/"+strings.TrimSuffix(pattern, "/")
}

func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, name)
		return matches
	})
}
