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

// identity says as whom a lab's programs run.
type identity struct {
	Self  string // who runs the lab, and its sidecars
	OS    string // mysqld's user
	Donor string // who dials a donor's socket for the clone tunnel
	uid   int    // of OS
	gid   int
	root  bool
}

// whoami takes unprivileged users that exist on any system for root, so that
// ownership and rights are really exercised; an ordinary user is all three.
func whoami() (identity, error) {
	self, err := user.Current()
	if err != nil {
		return identity{}, fmt.Errorf("look up the current user: %w", err)
	}
	id := identity{Self: self.Username, OS: self.Username, Donor: self.Username, uid: os.Getuid(), gid: os.Getgid()}
	if id.uid != 0 {
		return id, nil
	}
	daemon, err := user.Lookup("daemon")
	if err != nil {
		return identity{}, fmt.Errorf("look up mysqld's user: %w", err)
	}
	id.root, id.OS, id.Donor = true, daemon.Username, "nobody"
	if _, err := user.Lookup(id.Donor); err != nil {
		return identity{}, fmt.Errorf("look up the donor's user: %w", err)
	}
	if _, err := fmt.Sscan(daemon.Uid+" "+daemon.Gid, &id.uid, &id.gid); err != nil {
		return identity{}, fmt.Errorf("read mysqld's uid and gid: %w", err)
	}
	return id, nil
}

// ownTree gives a directory, with all that is in it, to mysqld's user, as
// chown -R does.
func (id identity) ownTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(path, id.uid, id.gid)
	})
}

// mkdirOwned makes a directory that belongs to mysqld's user.
func (id identity) mkdirOwned(path string, mode fs.FileMode) error {
	if err := os.Mkdir(path, mode); err != nil {
		return err
	}
	return id.ownTree(path)
}

// copyTree copies a datadir at rest to dst, which must not exist, and gives it
// to mysqld's user. Extents are shared where the file system can.
func (id identity) copyTree(ctx context.Context, src, dst string) error {
	if _, err := output(ctx, "cp", "-a", "--reflink=auto", "--no-target-directory", src, dst); err != nil {
		return fmt.Errorf("copy the template: %w", err)
	}
	return id.ownTree(dst)
}

// mayReach says whether mysqld's user can walk down to path, as far as path
// exists. It looks at mode bits only.
func (id identity) mayReach(path string) (bool, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return false, fmt.Errorf("make a path absolute: %w", err)
	}
	for {
		var stat syscall.Stat_t
		switch err := syscall.Stat(path, &stat); {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return false, fmt.Errorf("look at %s: %w", path, err)
		case !id.mayTraverse(stat):
			return false, nil
		}
		if path == "/" {
			return true, nil
		}
		path = filepath.Dir(path)
	}
}

func (id identity) mayTraverse(stat syscall.Stat_t) bool {
	switch {
	case int(stat.Uid) == id.uid:
		return stat.Mode&0o100 != 0
	case int(stat.Gid) == id.gid:
		return stat.Mode&0o010 != 0
	default:
		return stat.Mode&0o001 != 0
	}
}

// Tool is the path of a program that belongs to the lab's servers.
func (c *Cluster) Tool(name string) string {
	return filepath.Join(filepath.Dir(c.setup.Mysqld), name)
}

// ServerUser is the system user that the lab's mysqlds run as.
func (c *Cluster) ServerUser() string { return c.id.OS }

// Mysqld is the lab's server program, and the user and group that it runs as.
func (c *Cluster) Mysqld() (program string, uid, gid int) {
	return c.setup.Mysqld, c.id.uid, c.id.gid
}

// AsServer prepares a program that runs as mysqld's user, in a group of its
// own that dies with ctx.
func (c *Cluster) AsServer(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := command(ctx, program, args...)
	if c.id.root {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(c.id.uid), Gid: uint32(c.id.gid)}
	}
	return cmd
}

// Area makes a directory of that name in the lab's own, which belongs to
// mysqld's user.
func (c *Cluster) Area(name string) (string, error) {
	dir := filepath.Join(c.Dir, name)
	return dir, c.id.mkdirOwned(dir, 0o755)
}

// Own gives a tree to mysqld's user.
func (c *Cluster) Own(dir string) error { return c.id.ownTree(dir) }

// SuperviseSocket is where the supervisor of the node's mysqld listens.
func (n *Node) SuperviseSocket() string { return filepath.Join(n.StateDir(), "supervise.sock") }
