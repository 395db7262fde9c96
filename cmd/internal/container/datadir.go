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

// A new datadir is made in the first of these directories, gets the name of the second once
// it is whole, and is moved from there entry by entry: a volume cannot be exchanged. The
// schema mysql comes last, by which everybody knows a datadir that has data.
const (
	partialDirName    = ".resilver-first.half"
	completeDirName   = ".resilver-first"
	systemSchema      = "mysql"
	initializeTimeout = 10 * time.Minute
)

// volumeState is what a volume holds.
type volumeState string

const (
	noData  volumeState = "nothing"
	hasData volumeState = "data"
	// foreignData are neither: a server must not make a new datadir among them.
	foreignData volumeState = "something else"
)

// inspectVolume looks at a datadir. What is no data of a server, and is not ours, is named.
func inspectVolume(dir string) (_ volumeState, names string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return noData, "", nil
	}
	if err != nil {
		return "", "", fmt.Errorf("read the datadir: %w", err)
	}
	var all []string
	for _, e := range entries {
		all = append(all, e.Name())
	}
	other := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name == "lost+found" || name == partialDirName })
	made, err := readDirNoFollow(filepath.Join(dir, completeDirName))
	switch {
	case err == nil && !slices.ContainsFunc(made, func(e fs.DirEntry) bool { return slices.Contains(all, e.Name()) }):
		return noData, "", nil // it is still on its way, and nobody has put other data there
	case slices.Contains(all, systemSchema):
		return hasData, "", nil
	case len(other) > 0:
		return foreignData, strings.Join(other[:min(len(other), 5)], ", "), nil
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

// createDatadir makes a datadir without any data of users in it, or finishes one that an earlier
// process has begun.
func (n *node) createDatadir(ctx context.Context) error {
	s := n.server
	half, whole := filepath.Join(s.datadir, partialDirName), filepath.Join(s.datadir, completeDirName)
	if _, err := os.Lstat(whole); errors.Is(err, fs.ErrNotExist) {
		if err := os.RemoveAll(half); err != nil {
			return err
		}
		if err := s.initializeDatadir(ctx, half); err != nil {
			return fmt.Errorf("initialize a new datadir: %w", err)
		}
	}
	if err := n.checkStillEmpty(); err != nil { // making it may take minutes
		return errors.Join(err, os.RemoveAll(half))
	}
	if err := os.Rename(half, whole); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return moveEntries(whole, s.datadir)
}

// initializeDatadir runs the server's own way to make a datadir.
func (s *server) initializeDatadir(ctx context.Context, dir string) error {
	argv := slices.Concat(s.Prefix, s.Args, s.addedOptions, []string{"--initialize-insecure", "--datadir=" + dir})
	if s.flavor == flavorMariaDB {
		argv = []string{"mariadb-install-db", "--datadir=" + dir, "--skip-test-db", "--skip-name-resolve", "--skip-log-bin", "--auth-root-authentication-method=socket"}
	}
	_, err := tool.Command{Argv: argv, UID: s.UID, GID: s.GID}.Output(ctx, initializeTimeout)
	return err
}

// moveEntries moves what one directory has into another, the system schema last. Done again
// it goes on.
func moveEntries(from, to string) error {
	entries, err := readDirNoFollow(from)
	if err != nil {
		return err
	}
	slices.SortStableFunc(entries, func(a, b fs.DirEntry) int {
		return moveOrder(a.Name()) - moveOrder(b.Name())
	})
	for _, e := range entries {
		if err := os.Rename(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())); err != nil {
			return fmt.Errorf("move the new datadir into place: %w", err)
		}
	}
	return errors.Join(os.Remove(from), statedir.Sync(to))
}

func moveOrder(name string) int {
	if name == systemSchema {
		return 1
	}
	return 0
}
