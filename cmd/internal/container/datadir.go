package container

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"resilver/healing/clone/tool"
	"resilver/watchdog/sys/statedir"
)

// A volume cannot be renamed, so a new datadir is built inside it. It is initialized in partialDirName, renamed to
// completeDirName when it is complete, and then moved up entry by entry. The system schema moves last, because its
// presence is what marks a datadir as initialized.
const (
	partialDirName  = ".resilver-first.half"
	completeDirName = ".resilver-first"
	systemSchema    = "mysql"
)

const initializeTimeout = 10 * time.Minute

// volumeState is what a data volume holds.
type volumeState string

const (
	noData  volumeState = "nothing"
	hasData volumeState = "data"
	// foreignData means files that are not a datadir. No new datadir may be created among them.
	foreignData volumeState = "something else"
)

// inspectVolume reports what dir holds: nothing (noData), a datadir (hasData), or other files (foreignData). In the
// last case it also returns the names of the first few of those files.
func inspectVolume(dir string) (_ volumeState, foreignNames string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return noData, "", nil
	}
	if err != nil {
		return "", "", fmt.Errorf("read the datadir: %w", err)
	}

	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}

	// createDatadir puts a new datadir into the subdirectory completeDirName, and then moves its entries up into dir.
	// If that move was interrupted, the volume counts as empty, so that createDatadir finishes it. But if dir already
	// has the name of an unmoved entry, other data has arrived.
	unmoved, err := readDirNoFollow(filepath.Join(dir, completeDirName))
	isTaken := func(entry fs.DirEntry) bool { return slices.Contains(names, entry.Name()) }
	if err == nil && !slices.ContainsFunc(unmoved, isTaken) {
		return noData, "", nil
	}
	if slices.Contains(names, systemSchema) {
		return hasData, "", nil
	}

	foreign := slices.DeleteFunc(names, func(name string) bool { return name == "lost+found" || name == partialDirName })
	if len(foreign) > 0 {
		return foreignData, strings.Join(foreign[:min(len(foreign), 5)], ", "), nil
	}
	return noData, "", nil
}

// readDirNoFollow lists a directory inside the datadir. It does not follow a symlink, which mysqld's user could have
// put in its place.
func readDirNoFollow(path string) ([]fs.DirEntry, error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = dir.Close() }()
	return dir.ReadDir(-1)
}

// createDatadir initializes a datadir without user data, or finishes the one that an interrupted process has begun.
func (n *node) createDatadir(ctx context.Context) error {
	s := n.server
	partialDir := filepath.Join(s.datadir, partialDirName)
	completeDir := filepath.Join(s.datadir, completeDirName)

	if _, err := os.Lstat(completeDir); errors.Is(err, fs.ErrNotExist) {
		if err := os.RemoveAll(partialDir); err != nil {
			return err
		}
		if err := s.initializeDatadir(ctx, partialDir); err != nil {
			return fmt.Errorf("initialize a new datadir: %w", err)
		}
	}

	// The initialization may take minutes, during which an operator may have copied data into the volume.
	if err := n.checkStillEmpty(); err != nil {
		return errors.Join(err, os.RemoveAll(partialDir))
	}

	if err := os.Rename(partialDir, completeDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return moveEntries(completeDir, s.datadir)
}

// initializeDatadir runs `mysqld --initialize-insecure` or mariadb-install-db on dir.
func (s *server) initializeDatadir(ctx context.Context, dir string) error {
	argv := slices.Concat(s.Prefix, s.Args, s.addedOptions, []string{"--initialize-insecure", "--datadir=" + dir})
	if s.flavor == flavorMariaDB {
		argv = []string{
			"mariadb-install-db", "--datadir=" + dir, "--skip-test-db", "--skip-name-resolve", "--skip-log-bin",
			"--auth-root-authentication-method=socket",
		}
	}

	_, err := tool.Command{Argv: argv, UID: s.UID, GID: s.GID}.Output(ctx, initializeTimeout)
	return err
}

// moveEntries moves all entries of one directory into another, the system schema last, and removes the emptied
// directory. Calling it again resumes an interrupted move.
func moveEntries(from, to string) error {
	entries, err := readDirNoFollow(from)
	if err != nil {
		return err
	}
	slices.SortStableFunc(entries, func(a, b fs.DirEntry) int {
		return moveOrder(a.Name()) - moveOrder(b.Name())
	})

	for _, entry := range entries {
		if err := os.Rename(filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())); err != nil {
			return fmt.Errorf("move the new datadir into place: %w", err)
		}
	}
	return errors.Join(os.Remove(from), statedir.Sync(to))
}

// moveOrder is the sort key that puts the system schema after all other entries.
func moveOrder(name string) int {
	if name == systemSchema {
		return 1
	}
	return 0
}
