package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"syscall"
)

// baseDirs are where a lab keeps what it fetched and what it makes.
type baseDirs struct {
	servers string // unpacked servers and templates, kept between labs
	labs    string // a directory for each lab
}

// serversFolder is the git-ignored directory of the repository in which downloaded servers are stored.
const serversFolder = ".servers"

// longestLabName is the longest directory name that NewDir creates.
const longestLabName = "demo-4294967295"

// scriptSafePath matches the paths that MariaDB's scripts can handle.
var scriptSafePath = regexp.MustCompile(`^[\w/.,+@-]+$`)

// currentUserDirs returns the base directories for the user who runs this program.
func currentUserDirs() (baseDirs, error) {
	id, err := chooseUsers()
	if err != nil {
		return baseDirs{}, err
	}
	return chooseDirs(id)
}

// chooseDirs takes the repository's own ignored folders. Where there is no
// repository around, its path is too long for unix sockets or not plain, or
// mysqld's user could not walk into it, the machine's cache serves.
func chooseDirs(id systemUsers) (baseDirs, error) {
	repo := findRepository()
	if scriptSafePath.MatchString(repo) && len(filepath.Join(repo, ".lab", longestLabName)) <= maxLabDirLength {
		ok, err := id.serverCanReach(repo)
		if err != nil {
			return baseDirs{}, err
		}
		if ok {
			return baseDirs{servers: filepath.Join(repo, serversFolder), labs: filepath.Join(repo, ".lab")}, nil
		}
	}
	labs := filepath.Join("/var/tmp", fmt.Sprintf("resilver-lab-%d", os.Getuid()))
	if id.isRoot {
		return baseDirs{servers: "/var/cache/resilver-lab", labs: labs}, nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return baseDirs{}, fmt.Errorf("find the user's cache: %w", err)
	}
	return baseDirs{servers: filepath.Join(cache, "resilver-lab"), labs: labs}, nil
}

// linkServersIntoRepository lets those who look for a server in the repository find one that is
// kept elsewhere.
func (p baseDirs) linkServersIntoRepository() error {
	repo := findRepository()
	if repo == "" || p.servers == filepath.Join(repo, serversFolder) {
		return nil
	}
	if err := os.Symlink(p.servers, filepath.Join(repo, serversFolder)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// DefaultDir is the directory of the lab that resilver-lab means where none
// is named.
func DefaultDir() (string, error) {
	p, err := currentUserDirs()
	if err != nil {
		return "", err
	}
	return filepath.Join(p.labs, "default"), nil
}

// NewDir makes a new directory for a lab, where mysqld's user can reach it.
func NewDir(prefix string) (string, error) {
	p, err := currentUserDirs()
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(p.labs, 0o755); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(p.labs, prefix+"-")
	if err != nil {
		return "", err
	}
	return dir, os.Chmod(dir, 0o755)
}

// findRepository finds the root of resilver's source, above the working directory
// or beside the folder of this program; empty where there is none.
func findRepository() string {
	var starts []string
	if wd, err := os.Getwd(); err == nil {
		starts = append(starts, wd)
	}
	if exe, err := os.Executable(); err == nil {
		starts = append(starts, filepath.Dir(exe))
	}
	for _, dir := range starts {
		for ; ; dir = filepath.Dir(dir) {
			mod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
			if err == nil && bytes.HasPrefix(mod, []byte("module resilver\n")) {
				return dir
			}
			if dir == "/" {
				break
			}
		}
	}
	return ""
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// systemUsers says as whom a lab's programs run.
type systemUsers struct {
	Self   string // who runs the lab, and its sidecars
	OS     string // mysqld's user
	Donor  string // who dials a donor's socket for the clone tunnel
	uid    int    // of OS
	gid    int
	isRoot bool
}

// chooseUsers takes unprivileged users that exist on any system for root, so that
// ownership and rights are really exercised; an ordinary user is all three.
func chooseUsers() (systemUsers, error) {
	self, err := user.Current()
	if err != nil {
		return systemUsers{}, fmt.Errorf("look up the current user: %w", err)
	}
	id := systemUsers{Self: self.Username, OS: self.Username, Donor: self.Username, uid: os.Getuid(), gid: os.Getgid()}
	if id.uid != 0 {
		return id, nil
	}
	daemon, err := user.Lookup("daemon")
	if err != nil {
		return systemUsers{}, fmt.Errorf("look up mysqld's user: %w", err)
	}
	id.isRoot, id.OS, id.Donor = true, daemon.Username, "nobody"
	if _, err := user.Lookup(id.Donor); err != nil {
		return systemUsers{}, fmt.Errorf("look up the donor's user: %w", err)
	}
	if _, err := fmt.Sscan(daemon.Uid+" "+daemon.Gid, &id.uid, &id.gid); err != nil {
		return systemUsers{}, fmt.Errorf("read mysqld's uid and gid: %w", err)
	}
	return id, nil
}

// chownTree makes mysqld's user the owner of a directory and its contents, like chown -R.
func (id systemUsers) chownTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(path, id.uid, id.gid)
	})
}

// mkdirOwned creates a directory that belongs to mysqld's user.
func (id systemUsers) mkdirOwned(path string, mode fs.FileMode) error {
	if err := os.Mkdir(path, mode); err != nil {
		return err
	}
	return id.chownTree(path)
}

// copyTree copies a datadir that is not in use to dst, which must not exist, and makes mysqld's user its owner. It uses
// reflinks if the file system supports them.
func (id systemUsers) copyTree(ctx context.Context, src, dst string) error {
	if _, err := runCommand(ctx, "cp", "-a", "--reflink=auto", "--no-target-directory", src, dst); err != nil {
		return fmt.Errorf("copy the template: %w", err)
	}
	return id.chownTree(dst)
}

// serverCanReach says whether mysqld's user can walk down to path, as far as path
// exists. It looks at mode bits only.
func (id systemUsers) serverCanReach(path string) (bool, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return false, fmt.Errorf("make a path absolute: %w", err)
	}
	for {
		var stat syscall.Stat_t
		switch err := syscall.Stat(path, &stat); {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return false, fmt.Errorf("stat %s: %w", path, err)
		case !id.serverCanTraverse(stat):
			return false, nil
		}
		if path == "/" {
			return true, nil
		}
		path = filepath.Dir(path)
	}
}

// serverCanTraverse reports whether a directory's mode bits give mysqld's user execute permission.
func (id systemUsers) serverCanTraverse(stat syscall.Stat_t) bool {
	switch {
	case int(stat.Uid) == id.uid:
		return stat.Mode&0o100 != 0
	case int(stat.Gid) == id.gid:
		return stat.Mode&0o010 != 0
	default:
		return stat.Mode&0o001 != 0
	}
}

// AsServer prepares a program that runs as mysqld's user, in a group of its
// own that dies with ctx.
func (c *Cluster) AsServer(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := newCommand(ctx, program, args...)
	if c.users.isRoot {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(c.users.uid), Gid: uint32(c.users.gid)}
	}
	return cmd
}

// Area makes a directory of that name in the lab's own, which belongs to
// mysqld's user.
func (c *Cluster) Area(name string) (string, error) {
	dir := filepath.Join(c.Dir, name)
	return dir, c.users.mkdirOwned(dir, 0o755)
}

// Own gives a tree to mysqld's user.
func (c *Cluster) Own(dir string) error { return c.users.chownTree(dir) }
