package lab

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
)

// baseDirs are the directories in which this package stores its files.
type baseDirs struct {
	servers string // holds unpacked servers and template datadirs, which all labs share
	labs    string // holds one directory per lab
}

// serversFolder is the git-ignored directory of the repository in which downloaded servers are stored.
const serversFolder = ".servers"

// longestLabName is the longest directory name that NewDir creates.
const longestLabName = "demo-4294967295"

// scriptSafePath matches the paths that MariaDB's scripts can handle.
var scriptSafePath = regexp.MustCompile(`^[\w/.,+@-]+$`)

// currentUserDirs returns the base directories for the user who runs this program.
func currentUserDirs() (baseDirs, error) {
	users, err := chooseUsers()
	if err != nil {
		return baseDirs{}, err
	}
	return chooseDirs(users)
}

// chooseDirs prefers the git-ignored directories in resilver's repository. It falls back to directories outside it if
// there is no repository, if its path is too long for Unix sockets or has special characters, or if mysqld's user
// cannot reach it.
func chooseDirs(users systemUsers) (baseDirs, error) {
	repo := findRepository()
	if scriptSafePath.MatchString(repo) && len(filepath.Join(repo, ".lab", longestLabName)) <= maxLabDirLength {
		reachable, err := users.serverCanReach(repo)
		if err != nil {
			return baseDirs{}, err
		}
		if reachable {
			return baseDirs{servers: filepath.Join(repo, serversFolder), labs: filepath.Join(repo, ".lab")}, nil
		}
	}

	labs := filepath.Join("/var/tmp", fmt.Sprintf("resilver-lab-%d", os.Getuid()))
	if users.isRoot {
		return baseDirs{servers: "/var/cache/resilver-lab", labs: labs}, nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return baseDirs{}, fmt.Errorf("find the user's cache: %w", err)
	}
	return baseDirs{servers: filepath.Join(cache, "resilver-lab"), labs: labs}, nil
}

// linkServersIntoRepository makes the repository's .servers a symbolic link if the servers are stored elsewhere, so
// that code that looks for them in the repository finds them.
func (d baseDirs) linkServersIntoRepository() error {
	repo := findRepository()
	link := filepath.Join(repo, serversFolder)
	if repo == "" || d.servers == link {
		return nil
	}

	if err := os.Symlink(d.servers, link); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// DefaultDir returns the lab directory that resilver-lab uses if the user names none.
func DefaultDir() (string, error) {
	dirs, err := currentUserDirs()
	if err != nil {
		return "", err
	}
	return filepath.Join(dirs.labs, "default"), nil
}

// NewDir creates an empty directory for a lab, in a place that mysqld's user can reach.
func NewDir(prefix string) (string, error) {
	dirs, err := currentUserDirs()
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(dirs.labs, 0o755); err != nil {
		return "", err
	}

	dir, err := os.MkdirTemp(dirs.labs, prefix+"-")
	if err != nil {
		return "", err
	}
	return dir, os.Chmod(dir, 0o755)
}

// findRepository returns the root of resilver's source tree, or "" if it finds none. It searches upwards from the
// working directory, and then from the directory of this executable.
func findRepository() string {
	var startDirs []string
	if workDir, err := os.Getwd(); err == nil {
		startDirs = append(startDirs, workDir)
	}
	if executable, err := os.Executable(); err == nil {
		startDirs = append(startDirs, filepath.Dir(executable))
	}

	for _, start := range startDirs {
		for dir := start; ; dir = filepath.Dir(dir) {
			goMod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
			if err == nil && bytes.HasPrefix(goMod, []byte("module resilver\n")) {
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
