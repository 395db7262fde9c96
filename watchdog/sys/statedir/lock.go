package statedir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"golang.org/x/sys/unix"
)

// ErrInUse means that another resilver acts by this state directory.
var ErrInUse = errors.New("another resilver process is using this state directory")

// Lock makes this process the only one that acts by what is in a state
// directory: a sidecar for its life, finish for a moment. It waits for another
// one as long as patience says; unlock, or the end of the process, ends it.
func Lock(stateDir string, patience time.Duration) (unlock func() error, err error) {
	path := filepath.Join(stateDir, "lock")
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock state_dir: %w", err)
	}
	for deadline := time.Now().Add(patience); ; time.Sleep(lockPause) {
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) || !time.Now().Before(deadline) {
			break
		}
	}
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = fmt.Errorf("%w, %s", ErrInUse, stateDir)
	}
	if err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("lock state_dir: %w", err)
	}
	removeHalfWritten(stateDir)
	return f.Close, nil
}

// halfWritten are files that their writer, killed, has not given their names yet.
var halfWritten = regexp.MustCompile(`^\.[a-z]+\.(json|secret)[0-9]+$`)

// removeHalfWritten tidies up behind a process that was killed: one of them may
// hold a password. What cannot be removed is tried again at the next start.
func removeHalfWritten(stateDir string) {
	entries, _ := os.ReadDir(stateDir)
	for _, e := range entries {
		if halfWritten.MatchString(e.Name()) {
			_ = os.Remove(filepath.Join(stateDir, e.Name()))
		}
	}
}

const lockPause = 20 * time.Millisecond
