package service

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/renameio/v2"

	"resilver/watchdog/sys/proc"
)

// holdFile records that mysqld must not be started, and which units must be started again with it.
type holdFile struct {
	// Boot identifies the boot of the host during which the file was written.
	Boot string `json:"boot"`
	// Held is false once the hold is released. The file then only lists the units that Start has yet to start.
	Held bool `json:"held"`
	// Stopped are the socket units that must be started before mysqld.
	Stopped []string `json:"stopped"`
	// Dependents are the units that systemd stops together with mysqld, and that must be started after it.
	Dependents []string `json:"dependents"`
}

// StartInhibited reports whether resilver is blocking starts of mysqld, according to the file at path (see [HoldPath]).
// A file from before the last reboot is ignored, because the sidecar that wrote it is gone. What an interrupted rebuild
// still has to do is recorded elsewhere, in the rebuild's journal.
func StartInhibited(path string) (bool, error) {
	hold, err := readHoldFile(path)
	return hold != nil && hold.Held, err
}

// readHoldFile reads the file that records whether mysqld may be started, and which units must be started again with
// it. It returns nil if the file does not exist or was written before the last reboot.
func readHoldFile(path string) (*holdFile, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the hold file: %w", err)
	}
	hold := new(holdFile)
	if err := json.Unmarshal(data, hold); err != nil {
		return nil, fmt.Errorf("read the hold file %s: %w", path, err)
	}

	boot, err := bootID()
	if err != nil || hold.Boot != boot {
		return nil, err
	}
	return hold, nil
}

// writeHoldFile writes the file that keeps systemd from starting mysqld. The file also lists the systemd units that
// must be started again with mysqld: its socket units and the units that depend on it. If the file was already written
// since the last reboot, the units that it lists stay in it.
func writeHoldFile(path string, sockets, dependents []string) error {
	boot, err := bootID()
	if err != nil {
		return err
	}
	if earlier, err := readHoldFile(path); err == nil && earlier != nil {
		sockets = slices.Concat(sockets, earlier.Stopped)
		dependents = slices.Concat(dependents, earlier.Dependents)
	}

	hold := holdFile{
		Boot:       boot,
		Held:       true,
		Stopped:    sortedUnique(sockets),
		Dependents: sortedUnique(dependents),
	}
	return hold.save(path)
}

func sortedUnique(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// save atomically writes h to path. That file records whether systemd may start mysqld.
func (h holdFile) save(path string) error {
	data, err := json.Marshal(h)
	if err != nil {
		return fmt.Errorf("write the hold file: %w", err)
	}
	err = renameio.WriteFile(path, append(data, '\n'), 0o600, renameio.WithStaticPermissions(0o600), renameio.WithTempDir(filepath.Dir(path)))
	if err != nil {
		return fmt.Errorf("write the hold file: %w", err)
	}
	return nil
}

// AllowStart lets systemd start mysqld again. It marks the file at path, which blocks starts, as released. It does
// nothing if there is no such file. Call it after completing a datadir swap that a sidecar left unfinished.
func AllowStart(path string) error {
	_, err := releaseHoldFile(path)
	return err
}

// releaseHoldFile allows mysqld to start again. The file at path blocks starts while its field Held is true, and
// releaseHoldFile clears that field. It returns the file's content, which lists the units that were stopped with mysqld
// and remain to be started. They stay in the file until [removeHoldFile] is called.
func releaseHoldFile(path string) (holdFile, error) {
	hold, err := readHoldFile(path)
	if err != nil || hold == nil {
		return holdFile{}, err
	}
	hold.Held = false
	return *hold, hold.save(path)
}

// clearHoldDependents records that the units that depend on mysqld have been started again. It removes them from the
// file at path, which lists the units that were stopped with mysqld and remain to be started.
func clearHoldDependents(path string) error {
	hold, err := readHoldFile(path)
	if err != nil || hold == nil || len(hold.Dependents) == 0 {
		return err
	}
	hold.Dependents = nil
	return hold.save(path)
}

// removeHoldFile removes the file that blocked mysqld's start, if it exists. Call it once all units that the file lists
// have been started.
func removeHoldFile(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the hold file: %w", err)
	}
	return nil
}

// bootID identifies the current boot of the host. It includes the start time of process 1, so that it also changes when a
// container restarts.
func bootID() (string, error) {
	initProcess, err := proc.ReadStat(1)
	if err != nil {
		return "", fmt.Errorf("read the boot id: %w", err)
	}
	return fmt.Sprintf("%s-%d", proc.BootID(), initProcess.StartTicks), nil
}

// HoldPath returns the path of the hold file, with which resilver keeps systemd from starting mysqld.
func HoldPath(stateDir string) string { return filepath.Join(stateDir, "hold.json") }
