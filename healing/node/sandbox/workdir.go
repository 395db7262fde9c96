package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"resilver/watchdog/sys/asuser"
)

// Names inside the staging area.
const (
	nameWork     = "rehearse"
	nameScratch  = "scratch"
	nameTemplate = "template-"
)

// Roles of a private server; each has a directory of its name in rehearse.
const (
	roleScratch   = "scratch"
	roleRehearsal = "rehearsal"
	roleTemplate  = "template"
)

var roles = []string{roleScratch, roleRehearsal, roleTemplate}

// maxSocketPath is sun_path without its final zero, unix(7).
const maxSocketPath = 107

// workDir is the directory of one private server. Everything in the staging area
// belongs to mysqld's user, who may have put anything there: it is reached
// by watchdog/sys/asuser only.
type workDir struct {
	area  string
	place WritablePaths
	root  *asuser.Dir // place.Work
	short string      // a directory made for the socket alone, empty where Work serves
	prog  CommandLine
}

// openWork makes the directory area/rehearse/role where it is missing, and
// removes what an earlier server of this role left in it.
func openWork(area, role, datadir string, prog CommandLine) (*workDir, error) {
	root, err := asuser.Open(area)
	for _, d := range []struct {
		name string
		mode uint32
	}{{nameWork, 0o750}, {role, 0o700}} {
		if err == nil {
			defer root.Close()
			root, err = root.Ensure(d.name, d.mode, prog.Owner())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open the work directory: %w", err)
	}
	w := &workDir{area: area, root: root, prog: prog}
	w.place = WritablePaths{Datadir: datadir, Work: filepath.Join(area, nameWork, role)}
	if err := w.prepare(); err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

// prepare empties the directory and settles where the socket goes. A socket
// and its lock that a killed server left would make the next one abort, as
// would some of its relay logs.
func (w *workDir) prepare() error {
	if err := empty(w.root, append(slices.Clone(made), "mysqld.err")); err != nil {
		return err
	}
	tmp, err := w.root.Mkdir("tmp", 0o700, w.prog.Owner())
	if err != nil {
		return err
	}
	tmp.Close()
	w.place.Socket = filepath.Join(w.place.Work, "mysqld.sock")
	if len(w.place.Socket) <= maxSocketPath {
		return nil
	}
	short, err := os.MkdirTemp("/tmp", "resilver-")
	if err != nil {
		return fmt.Errorf("create a directory for the socket: %w", err)
	}
	w.short = short
	w.place.Socket = filepath.Join(short, "mysqld.sock")
	if err := os.Lchown(short, int(w.prog.UID), int(w.prog.GID)); err != nil {
		return fmt.Errorf("create a directory for the socket: %w", err)
	}
	return nil
}

// made are the names that a server gives to what it makes in its work
// directory, but for the log and the record of the process: of a channel, or of
// a connection of MariaDB's, they have its name in them.
var made = []string{"tmp", "mysqld.sock", "mysqld.sock.lock", "mysqld.pid", "general.log", "slow.log", "binlog.*",
	"relay.*", "relay-*", "master.info", "master-*.info", "multi-master.info", nameOwn}

// empty removes what has one of these names.
func empty(dir *asuser.Dir, patterns []string) error {
	names, err := dir.Names()
	for _, name := range names {
		if err == nil && slices.ContainsFunc(patterns, func(pattern string) bool { is, _ := filepath.Match(pattern, name); return is }) {
			err = dir.Remove(name)
		}
	}
	return err
}

// eachWork does something in the work directories that there are.
func eachWork(area string, do func(role string, dir *asuser.Dir) error) (all error) {
	for _, role := range roles {
		dir, err := asuser.Open(filepath.Join(area, nameWork, role))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = do(role, dir)
			dir.Close()
		}
		all = errors.Join(all, err)
	}
	return all
}

// CleanWorkDirs removes what private servers that are gone (KillOrphans) have left in
// their work directories, relay logs first of all. The logs stay for
// the operator.
func CleanWorkDirs(area string) error {
	return eachWork(area, func(_ string, dir *asuser.Dir) error {
		if _, err := dir.Stat(recordName); !errors.Is(err, fs.ErrNotExist) {
			return errors.Join(fmt.Errorf("empty the work directory: the temporary mysqld in %s may still be running", dir.Path), err)
		}
		return empty(dir, made)
	})
}

// close lets go of the directory. The log stays for the operator.
func (w *workDir) close() {
	_ = w.root.Remove(nameOwn) // it may hold passwords
	w.root.Close()
	if w.short != "" {
		_ = os.RemoveAll(w.short)
	}
}

// writable are the directories that the server may write to.
func (w *workDir) writable() []string {
	if w.short == "" {
		return []string{w.area}
	}
	return []string{w.area, w.short}
}
