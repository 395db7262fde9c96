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

// HoldReadOnlyStart makes the service manager start mysqld read-only, if the service manager supports that. The
// parameter hold names the reason. The reason is saved in a file, and survives crashes, reboots and rebuilds. It
// applies until ReleaseReadOnlyStart is called with the same reason.
func (m *Instance) HoldReadOnlyStart(hold ReadOnlyHold) error {
	return m.setReadOnlyHold(hold, true, statedir.NoTimeout)
}

// ReleaseReadOnlyStart removes hold, if it is present, from the reasons for which mysqld must start read-only. Once no
// reason is left, mysqld starts as its option files say.
func (m *Instance) ReleaseReadOnlyStart(hold ReadOnlyHold) error {
	return m.setReadOnlyHold(hold, false, statedir.NoTimeout)
}

// HoldsReadOnlyStart reports whether hold is among the saved reasons for which mysqld must start read-only.
func (m *Instance) HoldsReadOnlyStart(hold ReadOnlyHold) bool {
	holds, _ := readHolds(service.ReadOnlyEnvPath(m.StateDir))
	return holds[hold]
}

// setReadOnlyHold changes the saved reasons for which mysqld must start read-only. It adds the reason hold if held is
// true, and removes it otherwise. It waits for at most timeout until the change is on disk. A failed write is no error
// if mysqld starts read-only both before and after the change.
func (m *Instance) setReadOnlyHold(hold ReadOnlyHold, held bool, timeout time.Duration) error {
	owner := cmp.Or(m.ReadOnlyStart, &ReadOnlyStart{})
	path := service.ReadOnlyEnvPath(m.StateDir)

	owner.request(hold, held)
	err := owner.writes.Write(timeout, func() error { return owner.save(path) })
	if errors.Is(err, errListNotSaved) {
		return nil // a full disk must not block the caller, and the next change corrects the list
	}
	return err
}

// request notes in memory a change to the reasons for starting mysqld read-only. The reason hold is to be added if held
// is true, and removed otherwise. The next call of save writes the change to disk.
func (r *ReadOnlyStart) request(hold ReadOnlyHold, held bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.requested == nil {
		r.requested = map[ReadOnlyHold]bool{}
	}
	r.requested[hold] = held
	delete(r.saved, hold)
}

// isSaved reports whether a change to the reasons for starting mysqld read-only is already on disk. The change adds the
// reason hold if held is true, and removes it otherwise. Only the last change that was requested for that reason
// counts.
func (r *ReadOnlyStart) isSaved(hold ReadOnlyHold, held bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	last, saved := r.saved[hold]
	return saved && last == held
}

// errListNotSaved means that mysqld starts read-only as required, but that the file lists the wrong holds.
var errListNotSaved = errors.New("cannot update the list of holds")

// save writes the requested changes to the file at path, which makes mysqld start read-only and lists the reasons
// (holds) for that. A failed write matters less if the file lists a reason both before and after the change: mysqld
// still starts read-only, and only the list is wrong. The error then wraps errListNotSaved.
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
	maps.DeleteFunc(after, func(_ ReadOnlyHold, held bool) bool { return !held })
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
	maps.DeleteFunc(requested, func(hold ReadOnlyHold, held bool) bool { return r.requested[hold] != held })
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
		// Earlier releases gave no reason. The server may be a former primary, which is the hold that lasts longest.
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
