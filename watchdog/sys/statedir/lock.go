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

// ErrInUse means that another resilver process holds the lock.
var ErrInUse = errors.New("another resilver process is using this state directory")

// Lock gives this process exclusive use of a state directory, until unlock is called or the process exits. If another
// process holds the lock, Lock waits up to timeout for it. Once it has the lock, it removes the temporary files of
// interrupted writes. A sidecar holds the lock as long as it runs, and `resilver finish` holds it briefly.
func Lock(stateDir string, timeout time.Duration) (unlock func() error, err error) {
	f, err := os.OpenFile(filepath.Join(stateDir, "lock"), os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock state_dir: %w", err)
	}

	deadline := time.Now().Add(timeout)
	for {
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) || !time.Now().Before(deadline) {
			break
		}
		time.Sleep(lockPause)
	}
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = fmt.Errorf("%w, %s", ErrInUse, stateDir)
	}
	if err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("lock state_dir: %w", err)
	}

	removeTempFiles(stateDir)
	return f.Close, nil
}

// tempFileName matches the temporary files of an atomic write.
var tempFileName = regexp.MustCompile(`^\.[a-z-]+\.(json|secret)[0-9]+$`)

// removeTempFiles removes the temporary files that a process left in stateDir when it was killed during a write. Such a
// file may contain a password. A failure is ignored, and the next start tries again.
func removeTempFiles(stateDir string) {
	entries, _ := os.ReadDir(stateDir)
	for _, e := range entries {
		if tempFileName.MatchString(e.Name()) {
			_ = os.Remove(filepath.Join(stateDir, e.Name()))
		}
	}
}

const lockPause = 20 * time.Millisecond
