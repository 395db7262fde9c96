package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/retry"
)

// lockFile is outside the sidecar's runtime directory, which systemd removes at each restart.
const lockFile = "/run/resilver-install.lock"

// Lock takes the lock that allows only one installation at a time on this host, and waits for it for up to
// commandTimeout. It calls waiting once if it has to wait. An installation keeps running when its SSH connection is
// interrupted, so a repeated `resilver setup --ssh` may find the lock taken.
func (m Machine) Lock(ctx context.Context, waiting func()) (unlock func(), err error) {
	f, err := os.OpenFile(m.Root+lockFile, os.O_CREATE|os.O_RDONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the installation: %w", err)
	}

	announced := false
	err = retry.Until(ctx, commandTimeout, 200*time.Millisecond, func() (done bool, err error) {
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		busy := errors.Is(err, unix.EWOULDBLOCK)
		if busy && !announced {
			announced = true
			waiting()
		}
		return !busy, err
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("wait for another `resilver install` on this host: %w", err), f.Close())
	}
	return func() { _ = f.Close() }, nil
}
