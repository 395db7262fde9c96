package service

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"resilver/watchdog/sys/proc"

	"github.com/google/renameio/v2"
)

// holdFile is what a hold file says: which boot of the machine it is of, and
// what has to be started again with the server.
type holdFile struct {
	Boot    string   `json:"boot"`
	Held    bool     `json:"held"`    // false: released, and what was stopped waits for Start
	Stopped []string `json:"stopped"` // sockets, to be started before the server
	// Dependents are what systemd stops with the server, to be started after it.
	Dependents []string `json:"dependents"`
}

// StartInhibited says whether a hold file keeps mysqld from being started. One of an
// earlier boot of the machine does not: the sidecar that wrote it is gone, and the
// journal says what is left to be done.
func StartInhibited(path string) (bool, error) {
	h, err := readHoldFile(path)
	return h != nil && h.Held, err
}

// readHoldFile returns nil where there is none of this boot.
func readHoldFile(path string) (*holdFile, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the hold file: %w", err)
	}
	h := new(holdFile)
	if err := json.Unmarshal(data, h); err != nil {
		return nil, fmt.Errorf("read the hold file %s: %w", path, err)
	}
	boot, err := bootID()
	if err != nil || h.Boot != boot {
		return nil, err
	}
	return h, nil
}

// writeHoldFile holds; what an earlier hold of this boot has stopped stays in it.
func writeHoldFile(path string, stopped, dependents []string) error {
	boot, err := bootID()
	if err != nil {
		return err
	}
	h := holdFile{Boot: boot, Held: true, Stopped: stopped, Dependents: dependents}
	if old, err := readHoldFile(path); err == nil && old != nil {
		h.Stopped, h.Dependents = slices.Concat(stopped, old.Stopped), slices.Concat(dependents, old.Dependents)
	}
	h.Stopped, h.Dependents = sortedUnique(h.Stopped), sortedUnique(h.Dependents)
	return h.save(path)
}

func sortedUnique(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (h holdFile) save(path string) error {
	data, err := json.Marshal(h)
	if err != nil {
		return fmt.Errorf("write the hold file: %w", err)
	}
	if err := renameio.WriteFile(path, append(data, '\n'), 0o600, renameio.WithStaticPermissions(0o600)); err != nil {
		return fmt.Errorf("write the hold file: %w", err)
	}
	return nil
}

// AllowStart lets mysqld be started by others, too: a swap was completed without
// the sidecar that held it. No hold is fine.
func AllowStart(path string) error {
	_, err := releaseHoldFile(path)
	return err
}

// releaseHoldFile releases the hold and says what is still to be started. That stays
// written down until removeHoldFile.
func releaseHoldFile(path string) (holdFile, error) {
	h, err := readHoldFile(path)
	if err != nil || h == nil {
		return holdFile{}, err
	}
	h.Held = false
	return *h, h.save(path)
}

// clearHoldDependents takes note that these need no start any more.
func clearHoldDependents(path string) error {
	h, err := readHoldFile(path)
	if err != nil || h == nil || len(h.Dependents) == 0 {
		return err
	}
	h.Dependents = nil
	return h.save(path)
}

// removeHoldFile removes the hold: nothing is left to be started.
func removeHoldFile(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the hold file: %w", err)
	}
	return nil
}

// bootID names this boot of the machine, or of the container with a process 1
// of its own.
func bootID() (string, error) {
	first, err := proc.ReadStat(1)
	if err != nil {
		return "", fmt.Errorf("read the boot id: %w", err)
	}
	return fmt.Sprintf("%s-%d", proc.BootID(), first.StartTicks), nil
}

// HoldPath is the hold file in a state directory.
func HoldPath(stateDir string) string { return filepath.Join(stateDir, "hold.json") }
