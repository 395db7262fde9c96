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
	workDirName    = "rehearse"
	scratchDirName = "scratch"
	templatePrefix = "template-"
)

// Roles of a private server; each has a directory of its name in rehearse.
const (
	roleScratch   = "scratch"
	roleTestStart = "rehearsal"
	roleTemplate  = "template"
)

var roles = []string{roleScratch, roleTestStart, roleTemplate}

// maxSocketPath is sun_path without its final zero, unix(7).
const maxSocketPath = 107

// workDir is the directory of one private server. Everything in the staging area
// belongs to mysqld's user, who may have put anything there: it is reached
// by watchdog/sys/asuser only.
type workDir struct {
	area        string
	paths       WritablePaths
	root        *asuser.Dir // place.Work
	socketDir   string      // a directory made for the socket alone, empty where Work serves
	commandLine CommandLine
}

// openWorkDir makes the directory area/rehearse/role where it is missing, and
// removes what an earlier server of this role left in it.
func openWorkDir(area, role, datadir string, prog CommandLine) (*workDir, error) {
	root, err := asuser.Open(area)
	for _, d := range []struct {
		name string
		mode uint32
	}{{workDirName, 0o750}, {role, 0o700}} {
		if err == nil {
			defer root.Close()
			root, err = root.Ensure(d.name, d.mode, prog.Owner())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open the work directory: %w", err)
	}
	w := &workDir{area: area, root: root, commandLine: prog}
	w.paths = WritablePaths{Datadir: datadir, Work: filepath.Join(area, workDirName, role)}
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
	if err := removeMatching(w.root, append(slices.Clone(serverFilePatterns), "mysqld.err")); err != nil {
		return err
	}
	tmp, err := w.root.Mkdir("tmp", 0o700, w.commandLine.Owner())
	if err != nil {
		return err
	}
	tmp.Close()
	w.paths.Socket = filepath.Join(w.paths.Work, "mysqld.sock")
	if len(w.paths.Socket) <= maxSocketPath {
		return nil
	}
	short, err := os.MkdirTemp("/tmp", "resilver-")
	if err != nil {
		return fmt.Errorf("create a directory for the socket: %w", err)
	}
	w.socketDir = short
	w.paths.Socket = filepath.Join(short, "mysqld.sock")
	if err := os.Lchown(short, int(w.commandLine.UID), int(w.commandLine.GID)); err != nil {
		return fmt.Errorf("create a directory for the socket: %w", err)
	}
	return nil
}

// serverFilePatterns are the names that a server gives to what it makes in its work
// directory, but for the log and the record of the process: of a channel, or of
// a connection of MariaDB's, they have its name in them.
var serverFilePatterns = []string{"tmp", "mysqld.sock", "mysqld.sock.lock", "mysqld.pid", "general.log", "slow.log", "binlog.*",
	"relay.*", "relay-*", "master.info", "master-*.info", "multi-master.info", initFileName}

// removeMatching removes what has one of these names.
func removeMatching(dir *asuser.Dir, patterns []string) error {
	names, err := dir.Names()
	for _, name := range names {
		if err == nil && slices.ContainsFunc(patterns, func(pattern string) bool { is, _ := filepath.Match(pattern, name); return is }) {
			err = dir.Remove(name)
		}
	}
	return err
}

// forEachWorkDir does something in the work directories that there are.
func forEachWorkDir(area string, do func(role string, dir *asuser.Dir) error) (all error) {
	for _, role := range roles {
		dir, err := asuser.Open(filepath.Join(area, workDirName, role))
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
	return forEachWorkDir(area, func(_ string, dir *asuser.Dir) error {
		if _, err := dir.Stat(processRecordName); !errors.Is(err, fs.ErrNotExist) {
			return errors.Join(fmt.Errorf("empty the work directory: the temporary mysqld in %s may still be running", dir.Path), err)
		}
		return removeMatching(dir, serverFilePatterns)
	})
}

// close lets go of the directory. The log stays for the operator.
func (w *workDir) close() {
	_ = w.root.Remove(initFileName) // it may hold passwords
	w.root.Close()
	if w.socketDir != "" {
		_ = os.RemoveAll(w.socketDir)
	}
}

// writableDirs are the directories that the server may write to.
func (w *workDir) writableDirs() []string {
	if w.socketDir == "" {
		return []string{w.area}
	}
	return []string{w.area, w.socketDir}
}
