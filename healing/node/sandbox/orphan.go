package sandbox

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"resilver/watchdog/sys/asuser"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/safefile"
)

const processRecordName = "process.json"

// maxProcessRecordBytes bounds it, in bytes.
const maxProcessRecordBytes = 64 << 10

// processRecord is the record of a private server.
type processRecord struct {
	proc.Record
	Datadir string `json:"datadir"`
}

// writeProcessRecord writes down which process was started, for KillOrphans.
func (w *workDir) writeProcessRecord(pid int) error {
	born, err := proc.RecordOf(pid)
	if err != nil {
		return err
	}
	b, err := json.Marshal(processRecord{Record: born, Datadir: w.paths.Datadir})
	if err != nil {
		return fmt.Errorf("record the process: %w", err)
	}
	_ = w.root.Remove(processRecordName)
	f, err := w.root.Create(processRecordName, 0o600)
	if err != nil {
		return fmt.Errorf("record the process: %w", err)
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("record the process: %w", err)
	}
	return nil
}

// removeProcessRecord removes the record of a process that is gone.
func (w *workDir) removeProcessRecord() { _ = w.root.Remove(processRecordName) }

// KillOrphans kills the private servers of the staging area that an earlier
// process started and could not take with it. Only a process is killed that
// is the recorded one, by its time of birth, and works in the recorded
// datadir inside the area. It returns how many there were; an error means
// that one may still run, and that nothing of the area may be removed.
func KillOrphans(area string) (int, error) {
	ended := 0
	err := forEachWorkDir(area, func(role string, dir *asuser.Dir) error {
		f, _, err := dir.OpenAny(processRecordName, os.O_RDONLY) // that of an earlier release is root's
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		var record []byte
		if err == nil {
			record, err = safefile.ReadAll(f, maxProcessRecordBytes)
		}
		killed := false
		if err == nil {
			killed, err = killOrphan(area, record)
		}
		if err != nil {
			return fmt.Errorf("kill the orphaned temporary mysqld (%s): %w", role, err)
		}
		if killed {
			ended++
		}
		_ = dir.Remove(processRecordName)
		return nil
	})
	return ended, err
}

func killOrphan(area string, record []byte) (bool, error) {
	var b processRecord
	// The file belongs to mysqld's user: it is a claim to be checked. One cut
	// by a crash names no process.
	if json.Unmarshal(record, &b) != nil {
		return false, nil
	}
	handle, found, err := b.Identity().Find()
	if !found {
		return false, err
	}
	defer handle.Close()

	if err := checkWorkingDir(b.PID, area, b.Datadir); err != nil {
		// One that is dying has no directory any more, but its last threads
		// may still write.
		if stat, statErr := proc.ReadStat(b.PID); stat.Dying() || proc.IsGone(statErr) {
			return false, handle.WaitForDying()
		}
		return false, err
	}
	return true, handle.KillAndWait()
}

// checkWorkingDir checks that a process has the datadir, which must be directly in
// the area, as its working directory: mysqld changes into its datadir.
func checkWorkingDir(pid int, area, datadir string) error {
	if filepath.Dir(datadir) != filepath.Clean(area) {
		return fmt.Errorf("process %d: the recorded datadir %s is not in %s", pid, datadir, area)
	}
	want, err := os.Lstat(datadir) // a link could lead to any directory
	if err != nil {
		return fmt.Errorf("process %d: %w", pid, err)
	}
	cwd, err := statWorkingDir(pid)
	if err != nil {
		return fmt.Errorf("process %d: %w", pid, err)
	}
	if !os.SameFile(want, cwd) {
		return fmt.Errorf("the working directory of process %d is not %s", pid, datadir)
	}
	return nil
}

// statWorkingDir is the working directory of a process. That of another user's is
// shown to CAP_SYS_PTRACE only, which a container's root and resilver.service
// lack, or to that user: then it is looked at with that user's ids.
func statWorkingDir(pid int) (info fs.FileInfo, err error) {
	process := proc.Path(pid, "")
	info, err = os.Stat(process + "/cwd")
	if !errors.Is(err, fs.ErrPermission) {
		return info, err
	}
	owner, ownerErr := os.Stat(process)
	if ownerErr != nil {
		return nil, ownerErr
	}
	stat, ok := owner.Sys().(*syscall.Stat_t)
	if !ok {
		return nil, err
	}
	err = asuser.As(stat.Uid, stat.Gid, func() error {
		info, err = os.Stat(process + "/cwd")
		return err
	})
	return info, err
}
