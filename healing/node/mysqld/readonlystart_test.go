package mysqld

import (
	"errors"
	"testing"
	"testing/synctest"

	"resilver/watchdog/sys/statedir"
)

func TestReadOnlyStartWhileTheDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := &ReadOnlyStart{}
		m := &BoundedInstance{Instance: &Instance{StateDir: t.TempDir(), ReadOnlyStart: file}}
		if err := m.EnableReadOnlyStart(); err != nil {
			t.Fatal(err)
		}

		thaw := make(chan struct{})
		file.writes.Submit(func() error { <-thaw; return nil })
		if !m.ReadOnlyStartEnabled() {
			t.Error("the option is not reported although its file exists")
		}
		if err := m.DisableReadOnlyStart(); !errors.Is(err, statedir.ErrTimeout) || m.ReadOnlyStartEnabled() {
			t.Errorf("a queued removal returned %v; enabled: %t", err, m.ReadOnlyStartEnabled())
		}

		// A rebuild waits for the disk, and its change replaces the queued removal.
		rebuild := make(chan error)
		go func() { rebuild <- m.Instance.EnableReadOnlyStart() }()
		synctest.Wait()
		close(thaw)
		if err := <-rebuild; err != nil || !m.ReadOnlyStartEnabled() {
			t.Errorf("after the disk returned: %v; enabled: %t", err, m.ReadOnlyStartEnabled())
		}
	})
}
