package mysqld

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/healing/node/service"
	"resilver/watchdog/sys/statedir"
)

// ReadOnlyHold names a reason for which mysqld must start read-only. The values are stored.
type ReadOnlyHold string

const (
	// ForRole applies to a primary with a lease or with semi-sync that resilver manages, and to a former primary.
	ForRole ReadOnlyHold = "role"
	// ForRebuild applies from the moment a rebuild takes the server offline until clients are admitted again.
	ForRebuild ReadOnlyHold = "rebuild"
	// ForRestart applies until the mysqld that `resilver restart` starts has answered.
	ForRestart ReadOnlyHold = "restart"
)

// holdPrefix begins the comment lines that list the holds. They are in the file that the service manager reads, so
// that a crash cannot separate the holds from their effect.
const holdPrefix = "# held for: "

// ReadOnlyStart owns the file that makes mysqld start read-only. The file lists the holds, the reasons for a
// read-only start, and exists for as long as there is at least one. The zero value is ready to use.
type ReadOnlyStart struct {
	writes statedir.Queue

	mu sync.Mutex
	// requested has the latest request of this process for each hold. Other holds stay as they are in the file.
	requested map[ReadOnlyHold]bool
	// saved has those of the requests that have reached the disk.
	saved map[ReadOnlyHold]bool
}

// Wait returns once all writes to the file that makes mysqld start read-only have completed, including those that timed
// out.
func (r *ReadOnlyStart) Wait() { r.writes.Wait() }

// HoldReadOnlyStart makes the service manager start mysqld read-only, if the service manager supports that. It saves
// the given reason in a file, which survives crashes, reboots and rebuilds. The reason applies until it is passed to
// ReleaseReadOnlyStart.
func (m *Instance) HoldReadOnlyStart(reason ReadOnlyHold) error {
	return m.setReadOnlyHold(reason, true, statedir.NoTimeout)
}

// ReleaseReadOnlyStart removes reason from the saved list of reasons for which mysqld must start read-only. Once the
// list is empty, mysqld starts as its option files say.
func (m *Instance) ReleaseReadOnlyStart(reason ReadOnlyHold) error {
	return m.setReadOnlyHold(reason, false, statedir.NoTimeout)
}

// HoldsReadOnlyStart reports whether the given reason is in the saved list of reasons for which mysqld must start
// read-only.
func (m *Instance) HoldsReadOnlyStart(reason ReadOnlyHold) bool {
	holds, _ := readHolds(service.ReadOnlyEnvPath(m.StateDir))
	return holds[reason]
}

// setReadOnlyHold changes the saved list of reasons for which mysqld must start read-only. It adds reason to the list
// if shouldApply is true, and otherwise removes it. It waits until the change is on disk, for at most timeout. A failed
// write is no error if mysqld starts read-only both before and after the change.
func (m *Instance) setReadOnlyHold(reason ReadOnlyHold, shouldApply bool, timeout time.Duration) error {
	owner := cmp.Or(m.ReadOnlyStart, &ReadOnlyStart{})
	path := service.ReadOnlyEnvPath(m.StateDir)

	owner.request(reason, shouldApply)
	err := owner.writes.Write(timeout, func() error { return owner.save(path) })
	if errors.Is(err, errListNotSaved) {
		return nil // a full disk must not block the caller, and the next change corrects the list
	}
	return err
}

// request notes in memory a change to the list of reasons for starting mysqld read-only. If shouldApply is true, reason
// is to be added to the list, and otherwise removed. The next call of save writes the change to disk.
func (r *ReadOnlyStart) request(reason ReadOnlyHold, shouldApply bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.requested == nil {
		r.requested = map[ReadOnlyHold]bool{}
	}
	r.requested[reason] = shouldApply
	delete(r.saved, reason)
}

// isSaved reports whether a change to the list of reasons for starting mysqld read-only is already on disk. If
// shouldApply is true, the change is to add reason to the list, and otherwise to remove it. Only the last change that
// was requested for that reason counts.
func (r *ReadOnlyStart) isSaved(reason ReadOnlyHold, shouldApply bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	last, saved := r.saved[reason]
	return saved && last == shouldApply
}

// errListNotSaved means that mysqld starts read-only as required, but that the file lists the wrong holds.
var errListNotSaved = errors.New("cannot update the list of holds")

// save applies the changes in r.requested to the file at path. That file makes mysqld start read-only, and lists the
// reasons for doing so. If the write fails but the list is non-empty both before and after the change, the error wraps
// errListNotSaved. mysqld then still starts read-only, and only the list is wrong.
func (r *ReadOnlyStart) save(path string) error {
	before, err := readHolds(path)
	if err != nil {
		return err
	}

	r.mu.Lock()
	requested := maps.Clone(r.requested)
	r.mu.Unlock()

	after := maps.Clone(before)
	maps.Copy(after, requested)
	maps.DeleteFunc(after, func(_ ReadOnlyHold, shouldApply bool) bool { return !shouldApply })
	if !maps.Equal(before, after) {
		err = writeHolds(path, after)
	}
	if err != nil && len(before) > 0 && len(after) > 0 {
		return errors.Join(errListNotSaved, err)
	}
	if err != nil {
		return err
	}

	// A request that has changed during the write is not saved yet.
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(requested, func(reason ReadOnlyHold, shouldApply bool) bool { return r.requested[reason] != shouldApply })
	r.saved = requested
	return nil
}

// readHolds returns the reasons (holds) for which mysqld must start read-only, as listed in the file at path. If the
// file is missing, there are none. If it exists but lists no reason, the result is [ForRole], which means that the
// server is or was the primary.
func readHolds(path string) (map[ReadOnlyHold]bool, error) {
	holds := map[ReadOnlyHold]bool{}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return holds, nil
	}
	if err != nil {
		return nil, err
	}

	for line := range strings.Lines(string(text)) {
		if name, isHold := strings.CutPrefix(line, holdPrefix); isHold {
			holds[ReadOnlyHold(strings.TrimSpace(name))] = true
		}
	}
	if len(holds) == 0 {
		// Earlier releases of resilver wrote no reason. The server may be a former primary, so assume ForRole, the
		// reason that lasts longest.
		holds[ForRole] = true
	}
	return holds, nil
}

// writeHolds writes the file that makes mysqld start read-only, with a list of the reasons (holds) for that. Without
// any reason, it removes the file.
func writeHolds(path string, holds map[ReadOnlyHold]bool) error {
	if len(holds) == 0 {
		return statedir.Remove(path)
	}

	text := []byte(service.ReadOnlyEnv)
	for _, hold := range slices.Sorted(maps.Keys(holds)) {
		text = append(text, holdPrefix+hold+"\n"...)
	}
	return statedir.Save(path, text)
}
