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

// A role is the purpose of a temporary mysqld: to receive a CLONE (scratch), to test-start a clone, to replay
// archived transactions, or to initialise the template datadir. Each role has a work directory of that name
// under workDirName.
const (
	roleScratch   = "scratch"
	roleTestStart = "rehearsal"
	roleReplay    = "replay"
	roleTemplate  = "template"
)

var roles = []string{roleScratch, roleTestStart, roleReplay, roleTemplate}

// maxSocketPath is the length of sun_path without its terminating NUL; see unix(7).
const maxSocketPath = 107

// workDir is the directory for the logs, socket and temporary files of one temporary mysqld. mysqld's user owns the
// staging area and may have put anything there, so it is accessed only through package asuser.
type workDir struct {
	area        string // the staging area
	paths       WritablePaths
	root        *asuser.Dir // paths.Work, opened
	socketDir   string      // a separate directory for the socket, if its path in paths.Work would be too long
	commandLine CommandLine
	// outerDatadir is the datadir if that is outside the staging area, as a restored backup is.
	outerDatadir string
	// timeZone is the server's TZ. If it is empty, the server has the zone of /etc/localtime.
	timeZone string
}

// openWorkDir opens the directory for the logs, socket and temporary files of a temporary mysqld. It creates the
// directory if it is missing, and removes what an earlier server left in it. role is the server's purpose, such as
// roleTestStart, and is the directory's name.
func openWorkDir(stagingArea, role, datadir string, commandLine CommandLine) (*workDir, error) {
	area, err := asuser.Open(stagingArea)
	if err != nil {
		return nil, fmt.Errorf("open the work directory: %w", err)
	}
	defer area.Close()

	parent, err := area.Ensure(workDirName, 0o750, commandLine.Owner())
	if err != nil {
		return nil, fmt.Errorf("open the work directory: %w", err)
	}
	defer parent.Close()

	root, err := parent.Ensure(role, 0o700, commandLine.Owner())
	if err != nil {
		return nil, fmt.Errorf("open the work directory: %w", err)
	}

	work := &workDir{area: stagingArea, root: root, commandLine: commandLine}
	work.paths = WritablePaths{Datadir: datadir, Work: filepath.Join(stagingArea, workDirName, role)}
	if err := work.prepare(); err != nil {
		work.close()
		return nil, err
	}
	return work, nil
}

// prepare makes the work directory ready for a new temporary mysqld. It removes the files of an earlier server, creates
// the tmpdir, and chooses the socket's path. A killed server leaves files that would make the next one abort: its
// socket, the socket's lock file, and some relay logs.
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

	socketDir, err := os.MkdirTemp("/tmp", "resilver-")
	if err != nil {
		return fmt.Errorf("create a directory for the socket: %w", err)
	}
	w.socketDir = socketDir
	w.paths.Socket = filepath.Join(socketDir, "mysqld.sock")
	if err := os.Lchown(socketDir, int(w.commandLine.UID), int(w.commandLine.GID)); err != nil {
		return fmt.Errorf("create a directory for the socket: %w", err)
	}
	return nil
}

// serverFilePatterns match the files in a work directory, except the error log and the process record. The files of a
// replication channel, or of a named MariaDB connection, contain its name.
var serverFilePatterns = []string{zoneFileName, stopwordsFileName, "tmp", "mysqld.sock", "mysqld.sock.lock", "mysqld.pid", "general.log", "slow.log", "binlog.*",
	"relay.*", "relay-*", "master.info", "master-*.info", "multi-master.info", initFileName}

// removeMatching removes the entries of dir whose names match one of the glob patterns. It stops at the first error.
func removeMatching(dir *asuser.Dir, patterns []string) error {
	names, err := dir.Names()
	if err != nil {
		return err
	}

	for _, name := range names {
		matches := slices.ContainsFunc(patterns, func(pattern string) bool {
			matched, _ := filepath.Match(pattern, name)
			return matched
		})
		if !matches {
			continue
		}
		if err := dir.Remove(name); err != nil {
			return err
		}
	}
	return nil
}

// forEachWorkDir calls fn for each work directory of a temporary mysqld that exists in the staging area, and joins the
// errors. role is the purpose of that mysqld, such as roleTestStart.
func forEachWorkDir(stagingArea string, fn func(role string, dir *asuser.Dir) error) (errs error) {
	for _, role := range roles {
		dir, err := asuser.Open(filepath.Join(stagingArea, workDirName, role))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = fn(role, dir)
			dir.Close()
		}
		errs = errors.Join(errs, err)
	}
	return errs
}

// CleanWorkDirs removes the relay logs and other files that temporary mysqld processes have left in their work
// directories. It keeps the error logs for the operator. Call [KillOrphans] first. A directory that still has the
// record of a mysqld process is not cleaned, and causes an error.
func CleanWorkDirs(stagingArea string) error {
	return forEachWorkDir(stagingArea, func(_ string, dir *asuser.Dir) error {
		if _, err := dir.Stat(processRecordName); !errors.Is(err, fs.ErrNotExist) {
			inUse := fmt.Errorf("empty the work directory: the temporary mysqld in %s may still be running", dir.Path)
			return errors.Join(inUse, err)
		}
		return removeMatching(dir, serverFilePatterns)
	})
}

// close closes the directory, and removes the init file and the socket directory. The error log stays for the operator.
func (w *workDir) close() {
	_ = w.root.Remove(initFileName) // it may hold passwords
	w.root.Close()
	if w.socketDir != "" {
		_ = os.RemoveAll(w.socketDir)
	}
}

// writableDirs returns the directories to which the temporary mysqld may write: the staging area, and the socket's
// directory and the datadir if they are elsewhere.
func (w *workDir) writableDirs() []string {
	dirs := []string{w.area}
	if w.socketDir != "" {
		dirs = append(dirs, w.socketDir)
	}
	if w.outerDatadir != "" {
		dirs = append(dirs, w.outerDatadir)
	}
	return dirs
}
