package mysqld

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"

	"resilver/healing/node/service"
	"resilver/watchdog/sys/statedir"
)

func startsReadOnly(stateDir string) bool {
	return service.ReadOnlyStartEnabled(service.ReadOnlyEnvPath(stateDir))
}

// Each step runs in a new process.
func TestReadOnlyStartLastsUntilTheLastRelease(t *testing.T) {
	dir := t.TempDir()
	hold, release := (*Instance).HoldReadOnlyStart, (*Instance).ReleaseReadOnlyStart

	for i, step := range []struct {
		change   func(*Instance, ReadOnlyHold) error
		hold     ReadOnlyHold
		readOnly bool
	}{
		{release, ForRebuild, false},
		{hold, ForRole, true},
		{release, ForRebuild, true},
		{hold, ForRebuild, true},
		{hold, ForRestart, true},
		{release, ForRole, true},
		{release, ForRebuild, true},
		{release, ForRestart, false},
	} {
		err := step.change(&Instance{StateDir: dir, ReadOnlyStart: &ReadOnlyStart{}}, step.hold)
		if err != nil || startsReadOnly(dir) != step.readOnly {
			t.Fatalf("step %d: starts read-only: %t, %v", i, startsReadOnly(dir), err)
		}
	}
}

func TestReadOnlyStartOfAnEarlierRelease(t *testing.T) {
	m := &Instance{StateDir: t.TempDir()}
	err := errors.Join(
		os.WriteFile(service.ReadOnlyEnvPath(m.StateDir), []byte(service.ReadOnlyEnv), 0o600),
		m.HoldReadOnlyStart(ForRebuild),
		m.ReleaseReadOnlyStart(ForRebuild),
	)
	if err != nil || !startsReadOnly(m.StateDir) {
		t.Fatalf("a rebuild has removed the file: %v", err)
	}

	if err := m.ReleaseReadOnlyStart(ForRole); err != nil || startsReadOnly(m.StateDir) {
		t.Errorf("the file outlives the role: %v", err)
	}
}

func TestDeletedReadOnlyStartIsRestored(t *testing.T) {
	m := &BoundedInstance{Instance: &Instance{StateDir: t.TempDir(), ReadOnlyStart: &ReadOnlyStart{}}}
	err := errors.Join(m.HoldForRole(), os.Remove(service.ReadOnlyEnvPath(m.StateDir)), m.HoldForRole())
	if err != nil || !startsReadOnly(m.StateDir) {
		t.Errorf("the file is missing: %v", err)
	}
}

func TestReadOnlyStartWhileTheDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner := &ReadOnlyStart{}
		m := &BoundedInstance{Instance: &Instance{StateDir: t.TempDir(), ReadOnlyStart: owner}}
		if err := m.HoldForRole(); err != nil {
			t.Fatal(err)
		}

		thaw := make(chan struct{})
		owner.writes.Submit(func() error { <-thaw; return nil })
		if err := m.HoldForRole(); err != nil {
			t.Errorf("a hold that is on disk needs the disk: %v", err)
		}
		if err := m.ReleaseForRole(); !errors.Is(err, statedir.ErrTimeout) {
			t.Errorf("a queued release returned %v", err)
		}
		if err := m.HoldForRole(); !errors.Is(err, statedir.ErrTimeout) {
			t.Errorf("a hold behind a queued release returned %v", err)
		}

		// A rebuild waits for the disk, and its write includes the queued changes.
		rebuild := make(chan error)
		go func() { rebuild <- m.HoldReadOnlyStart(ForRebuild) }()
		synctest.Wait()
		close(thaw)
		if err := <-rebuild; err != nil || !m.HoldsReadOnlyStart(ForRebuild) || !m.HoldsReadOnlyStart(ForRole) {
			t.Errorf("a hold is missing after the disk returned: %v", err)
		}
	})
}
