package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"syscall"
)

// systemUsers are the operating system users as which a lab's processes run.
type systemUsers struct {
	owner  string // runs the lab and its sidecars
	server string // runs mysqld
	donor  string // connects to a donor's socket for the clone tunnel
	uid    int    // the user id of server
	gid    int    // the group id of server
	isRoot bool   // owner is root
}

// chooseUsers decides which users run the lab's processes. For root it picks unprivileged users that exist on every
// system, so that file ownership and permissions are really tested. Any other user plays all three parts.
func chooseUsers() (systemUsers, error) {
	current, err := user.Current()
	if err != nil {
		return systemUsers{}, fmt.Errorf("look up the current user: %w", err)
	}
	users := systemUsers{
		owner:  current.Username,
		server: current.Username,
		donor:  current.Username,
		uid:    os.Getuid(),
		gid:    os.Getgid(),
	}
	if users.uid != 0 {
		return users, nil
	}

	daemon, err := user.Lookup("daemon")
	if err != nil {
		return systemUsers{}, fmt.Errorf("look up mysqld's user: %w", err)
	}
	users.isRoot = true
	users.server = daemon.Username
	users.donor = "nobody"

	if _, err := user.Lookup(users.donor); err != nil {
		return systemUsers{}, fmt.Errorf("look up the donor's user: %w", err)
	}
	if _, err := fmt.Sscan(daemon.Uid+" "+daemon.Gid, &users.uid, &users.gid); err != nil {
		return systemUsers{}, fmt.Errorf("read mysqld's uid and gid: %w", err)
	}
	return users, nil
}

// chownTree makes mysqld's user the owner of a directory and its contents, like chown -R.
func (users systemUsers) chownTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(path, users.uid, users.gid)
	})
}

// mkdirOwned creates a directory that belongs to mysqld's user.
func (users systemUsers) mkdirOwned(path string, mode fs.FileMode) error {
	if err := os.Mkdir(path, mode); err != nil {
		return err
	}
	return users.chownTree(path)
}

// copyTree copies a datadir that is not in use to dst, which must not exist, and makes mysqld's user its owner. It uses
// reflinks if the file system supports them.
func (users systemUsers) copyTree(ctx context.Context, src, dst string) error {
	if _, err := runCommand(ctx, "cp", "-a", "--reflink=auto", "--no-target-directory", src, dst); err != nil {
		return fmt.Errorf("copy the template: %w", err)
	}
	return users.chownTree(dst)
}

// serverCanReach reports whether mysqld's user may traverse path and all of its parents. It skips those that do not
// exist yet, and considers only the mode bits.
func (users systemUsers) serverCanReach(path string) (bool, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return false, fmt.Errorf("make a path absolute: %w", err)
	}

	for {
		var stat syscall.Stat_t
		err := syscall.Stat(path, &stat)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, fmt.Errorf("stat %s: %w", path, err)
		}
		if err == nil && !users.serverCanTraverse(stat) {
			return false, nil
		}

		if path == "/" {
			return true, nil
		}
		path = filepath.Dir(path)
	}
}

// serverCanTraverse reports whether a directory's mode bits give mysqld's user execute permission.
func (users systemUsers) serverCanTraverse(stat syscall.Stat_t) bool {
	switch {
	case int(stat.Uid) == users.uid:
		return stat.Mode&0o100 != 0
	case int(stat.Gid) == users.gid:
		return stat.Mode&0o010 != 0
	default:
		return stat.Mode&0o001 != 0
	}
}

// CommandAsServerUser prepares a command that runs as mysqld's user. It has its own process group, which is killed when ctx is
// cancelled.
func (c *Cluster) CommandAsServerUser(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := newCommand(ctx, program, args...)
	if c.users.isRoot {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(c.users.uid), Gid: uint32(c.users.gid)}
	}
	return cmd
}

// MkdirForServerUser creates a subdirectory of the lab's directory that belongs to mysqld's user, and returns its path.
func (c *Cluster) MkdirForServerUser(name string) (string, error) {
	dir := filepath.Join(c.Dir, name)
	return dir, c.users.mkdirOwned(dir, 0o755)
}

// ChownToServerUser makes mysqld's user the owner of a directory and its contents.
func (c *Cluster) ChownToServerUser(dir string) error { return c.users.chownTree(dir) }
