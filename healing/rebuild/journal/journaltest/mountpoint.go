package journaltest

import (
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/swap"
	"resilver/watchdog/state"
)

// MountPoint is New for a datadir that is a mount point, with the system
// tablespace in it or elsewhere, and binary logs elsewhere. That it is mounted
// does not matter once its place is known.
func MountPoint(t *testing.T, home bool) (h Half, logs string) {
	t.Helper()
	h = New(t, state.StepSwap, false)
	live := h.J.Live.Path
	area := filepath.Join(live, ".resilver")
	logs = filepath.Join(filepath.Dir(live), "logs")
	h.Do(t, os.Mkdir(area, 0o700), os.Rename(h.J.Staged.Path, filepath.Join(area, "new")), os.Mkdir(logs, 0o700),
		os.WriteFile(filepath.Join(logs, "binlog.000001"), []byte("old"), 0o600),
		os.WriteFile(filepath.Join(logs, "error.log"), []byte("foreign"), 0o600))
	h.J.Staged.Path = filepath.Join(area, "new")
	h.Do(t, os.WriteFile(filepath.Join(h.J.Staged.Path, "binlog.000001"), []byte("new"), 0o600),
		os.WriteFile(filepath.Join(h.J.Staged.Path, "auto.cnf"), []byte("[auto]\n"), 0o600))
	paths := map[string]string{"log_bin_basename": filepath.Join(logs, "binlog"), "innodb_data_file_path": "ibdata1:12M:autoextend"}
	if home {
		paths["innodb_data_home_dir"] = logs
		h.Do(t, os.Rename(filepath.Join(live, "ibdata1"), filepath.Join(logs, "ibdata1")))
	}
	var err error
	h.J.Was, err = datadir.Inspect(live)
	h.Do(t, err)
	p := datadir.PlaceInside(h.J.Was)
	h.Do(t, p.Prepare())
	h.J.Outside, err = layout.Outside(p, paths, "")
	h.Do(t, err)
	if len(h.J.Outside) != 2 || swap.ByEntry(h.J.Outside) == nil {
		t.Fatalf("outside: %+v", h.J.Outside)
	}
	for _, part := range h.J.Outside {
		h.Do(t, part.Prepare("r1"), part.Take(h.J.Staged, func(int64) int64 { return 0 }))
	}
	h.Do(t, datadir.Mark(live, "r1"))
	h.Save(t)
	return h, logs
}
