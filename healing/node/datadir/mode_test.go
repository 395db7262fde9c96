package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// A process that cannot create a set-group-ID directory refuses such a datadir before it clones anything.
func TestVerifyModeFailsWithoutSetgidCapability(t *testing.T) {
	p, base := setUp(t)
	must(t, unix.Chmod(p.Live.Path, 0o2750))
	p, err := StagingAreaFor(p.Live.Path, "")
	must(t, err)
	must(t, p.VerifyMode())
	if os.Geteuid() == 0 {
		refused := make(chan error)
		go func() {
			runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
			if err := dropCapability(unix.CAP_FSETID); err != nil {
				refused <- err
				return
			}
			refused <- p.VerifyMode()
		}()
		err := <-refused
		var place *LayoutError
		if !errors.As(err, &place) || !strings.Contains(place.Reason, "2750") {
			t.Errorf("without CAP_FSETID: %v", err)
		}
	}
	if left, err := filepath.Glob(filepath.Join(base, ".resilver-probe*")); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

// dropCapability removes a capability from the current thread's effective set.
func dropCapability(c uint) error {
	head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&head, &sets[0]); err != nil {
		return err
	}
	sets[c/32].Effective &^= 1 << (c % 32)
	return unix.Capset(&head, &sets[0])
}
