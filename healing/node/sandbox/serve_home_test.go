package sandbox

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyTheHomesOfKilledProcessesAreRemoved(t *testing.T) {
	tmp := t.TempDir()
	newHome := func(name string) *serveHome {
		h := &serveHome{path: filepath.Join(tmp, homePrefix+name)}
		check(t, os.Mkdir(h.path, 0o700))
		check(t, h.markInUse())
		check(t, os.WriteFile(filepath.Join(h.path, keyCopyName), nil, 0o600))
		return h
	}
	running, failed, killed := newHome("running"), newHome("failed"), newHome("killed")
	defer func() { check(t, running.remove()) }()
	check(t, failed.keepLog())
	check(t, killed.lock.Close())

	removeAbandonedHomes(tmp)
	for path, want := range map[string]bool{
		filepath.Join(running.path, keyCopyName): true,
		failed.path:                              true,
		filepath.Join(failed.path, keyCopyName):  false,
		killed.path:                              false,
	} {
		if _, err := os.Stat(path); (err == nil) != want {
			t.Errorf("%s: %v; want it to exist: %t", path, err, want)
		}
	}
}
