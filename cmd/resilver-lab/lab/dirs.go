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

// dirs are where a lab keeps what it fetched and what it makes.
type dirs struct {
	servers string // unpacked servers and templates, kept between labs
	labs    string // a directory for each lab
}

// serversFolder is the ignored folder of the repository for servers.
const serversFolder = ".servers"

// longestLab is the longest name that NewDir makes below dirs.labs.
const longestLab = "demo-4294967295"

// plainPath are the paths that MariaDB's scripts can work in.
var plainPath = regexp.MustCompile(`^[\w/.,+@-]+$`)

// ownDirs are those of the user that runs this program.
func ownDirs() (dirs, error) {
	id, err := whoami()
	if err != nil {
		return dirs{}, err
	}
	return chooseDirs(id)
}

// chooseDirs takes the repository's own ignored folders. Where there is no
// repository around, its path is too long for unix sockets or not plain, or
// mysqld's user could not walk into it, the machine's cache serves.
func chooseDirs(id identity) (dirs, error) {
	repo := repository()
	if plainPath.MatchString(repo) && len(filepath.Join(repo, ".lab", longestLab)) <= maxPath {
		ok, err := id.mayReach(repo)
		if err != nil {
			return dirs{}, err
		}
		if ok {
			return dirs{servers: filepath.Join(repo, serversFolder), labs: filepath.Join(repo, ".lab")}, nil
		}
	}
	labs := filepath.Join("/var/tmp", fmt.Sprintf("resilver-lab-%d", os.Getuid()))
	if id.root {
		return dirs{servers: "/var/cache/resilver-lab", labs: labs}, nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return dirs{}, fmt.Errorf("find the user's cache: %w", err)
	}
	return dirs{servers: filepath.Join(cache, "resilver-lab"), labs: labs}, nil
}

// link lets those who look for a server in the repository find one that is
// kept elsewhere.
func (p dirs) link() error {
	repo := repository()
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
	p, err := ownDirs()
	if err != nil {
		return "", err
	}
	return filepath.Join(p.labs, "default"), nil
}

// NewDir makes a new directory for a lab, where mysqld's user can reach it.
func NewDir(prefix string) (string, error) {
	p, err := ownDirs()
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

// repository finds the root of resilver's source, above the working directory
// or beside the folder of this program; empty where there is none.
func repository() string {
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
			return false, fmt.Errorf("stat %s: %w", path, err)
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
