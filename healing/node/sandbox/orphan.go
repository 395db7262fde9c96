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

const maxProcessRecordBytes = 64 << 10

// processRecord identifies a running temporary mysqld. It is stored in the server's work directory.
type processRecord struct {
	proc.Record
	Datadir string `json:"datadir"`
}

// writeProcessRecord saves the identity of the process that was started, so that [KillOrphans] can find it.
func (w *workDir) writeProcessRecord(pid int) error {
	process, err := proc.RecordOf(pid)
	if err != nil {
		return err
	}
	data, err := json.Marshal(processRecord{Record: process, Datadir: w.paths.Datadir})
	if err != nil {
		return fmt.Errorf("record the process: %w", err)
	}

	_ = w.root.Remove(processRecordName)
	file, err := w.root.Create(processRecordName, 0o600)
	if err != nil {
		return fmt.Errorf("record the process: %w", err)
	}
	_, err = file.Write(data)
	if err := errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("record the process: %w", err)
	}
	return nil
}

// removeProcessRecord removes the record of a process that has exited.
func (w *workDir) removeProcessRecord() { _ = w.root.Remove(processRecordName) }

// KillOrphans kills the temporary mysqld processes that an earlier sidecar has left running in a staging area, and
// returns their number. It finds them through the process records in their work directories. A process is killed only
// if its start time matches the record, and its working directory is the recorded datadir inside the staging area.
// After an error a server may still be running, so the caller must not remove anything in the staging area.
func KillOrphans(stagingArea string) (int, error) {
	count := 0
	err := forEachWorkDir(stagingArea, func(role string, dir *asuser.Dir) error {
		file, _, err := dir.OpenAnyOwner(processRecordName, os.O_RDONLY) // root owns the record of an earlier release
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		killed := false
		if err == nil {
			killed, err = killOrphan(stagingArea, file)
		}
		if err != nil {
			return fmt.Errorf("kill the orphaned temporary mysqld (%s): %w", role, err)
		}

		if killed {
			count++
		}
		_ = dir.Remove(processRecordName)
		return nil
	})
	return count, err
}

// killOrphan kills the process that recordFile describes, if it is still running, and waits until it has exited. The
// record is verified first, because mysqld's user can write anything into it.
func killOrphan(stagingArea string, recordFile *os.File) (killed bool, err error) {
	data, err := safefile.ReadAll(recordFile, maxProcessRecordBytes)
	if err != nil {
		return false, err
	}
	var record processRecord
	if json.Unmarshal(data, &record) != nil {
		return false, nil // a record that a crash has truncated names no process
	}

	handle, found, err := record.Identity().Find()
	if !found {
		return false, err
	}
	defer handle.Close()

	if err := checkWorkingDir(record.PID, stagingArea, record.Datadir); err != nil {
		// An exiting process no longer has a working directory, but its last threads may still write.
		stat, statErr := proc.ReadStat(record.PID)
		if stat.Dying() || proc.IsGone(statErr) {
			return false, handle.WaitForDying()
		}
		return false, err
	}
	return true, handle.KillAndWait()
}

// checkWorkingDir fails unless datadir is directly inside the staging area and is the working directory of the process.
// mysqld changes into its datadir when it starts.
func checkWorkingDir(pid int, stagingArea, datadir string) error {
	if filepath.Dir(datadir) != filepath.Clean(stagingArea) {
		return fmt.Errorf("process %d: the recorded datadir %s is not in %s", pid, datadir, stagingArea)
	}

	want, err := os.Lstat(datadir) // a symlink could lead to any directory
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

// statWorkingDir returns the file information of a process's working directory. Reading that for another user's process
// needs CAP_SYS_PTRACE, which root lacks in a container and in resilver.service. In that case it retries as the user
// that owns the process.
func statWorkingDir(pid int) (info fs.FileInfo, err error) {
	procDir := proc.Path(pid, "")
	info, err = os.Stat(procDir + "/cwd")
	if !errors.Is(err, fs.ErrPermission) {
		return info, err
	}

	procInfo, procErr := os.Stat(procDir)
	if procErr != nil {
		return nil, procErr
	}
	owner, ok := procInfo.Sys().(*syscall.Stat_t)
	if !ok {
		return nil, err
	}

	err = asuser.RunAs(owner.Uid, owner.Gid, func() error {
		info, err = os.Stat(procDir + "/cwd")
		return err
	})
	return info, err
}
