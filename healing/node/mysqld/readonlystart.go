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
	// ForRole is held by a primary with a lease or managed semi-sync, and by a former primary.
	ForRole ReadOnlyHold = "role"
	// ForRebuild is held from the moment a rebuild takes the server offline until clients are admitted again.
	ForRebuild ReadOnlyHold = "rebuild"
	// ForRestart is held until the mysqld that `resilver restart` starts has answered.
	ForRestart ReadOnlyHold = "restart"
)

// holdPrefix begins the comment lines that list the holds. They are in the file that the service manager reads, so
// that a crash cannot separate the holds from their effect.
const holdPrefix = "# held for: "

// ReadOnlyStart owns the file that makes mysqld start read-only. The file exists for as long as there is a hold, and
// no hold displaces another. The zero value is ready to use.
type ReadOnlyStart struct {
	writes statedir.Queue

	mu sync.Mutex
	// requested has the latest request of this process for each hold. Other holds stay as they are in the file.
	requested map[ReadOnlyHold]bool
	// saved has those of the requests that have reached the disk.
	saved map[ReadOnlyHold]bool
}

// Wait returns once all changes have completed, including those that timed out.
func (r *ReadOnlyStart) Wait() { r.writes.Wait() }

// HoldReadOnlyStart makes the service manager start mysqld read-only, if it supports that, until the hold is
// released. The hold survives crashes, reboots and rebuilds.
func (m *Instance) HoldReadOnlyStart(hold ReadOnlyHold) error {
	return m.setReadOnlyHold(hold, true, statedir.NoTimeout)
}

// ReleaseReadOnlyStart ends a hold, if it exists. After the last one, mysqld starts as its option files say.
func (m *Instance) ReleaseReadOnlyStart(hold ReadOnlyHold) error {
	return m.setReadOnlyHold(hold, false, statedir.NoTimeout)
}

// HoldsReadOnlyStart reports whether the hold is on disk.
func (m *Instance) HoldsReadOnlyStart(hold ReadOnlyHold) bool {
	holds, _ := readHolds(service.ReadOnlyEnvPath(m.StateDir))
	return holds[hold]
}

// setReadOnlyHold takes or releases a hold, and waits for at most timeout until the change is on disk.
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

// request records in memory that a hold is to be taken or released. The next save writes it to the file.
func (r *ReadOnlyStart) request(hold ReadOnlyHold, held bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.requested == nil {
		r.requested = map[ReadOnlyHold]bool{}
	}
	r.requested[hold] = held
	delete(r.saved, hold)
}

// isSaved reports whether the last request for a hold had this value, and has reached the disk.
func (r *ReadOnlyStart) isSaved(hold ReadOnlyHold, held bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	last, saved := r.saved[hold]
	return saved && last == held
}

// errListNotSaved means that mysqld starts read-only as required, but that the file lists the wrong holds.
var errListNotSaved = errors.New("cannot update the list of holds")

// save applies all requested holds and releases to the file at path. If the write fails, but the file exists and was
// to remain, the error is errListNotSaved.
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

// readHolds returns the holds that are listed in the file that makes mysqld start read-only. A missing file has none.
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

// writeHolds writes the file that makes mysqld start read-only, with a list of the holds. Without holds it removes the
// file.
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
