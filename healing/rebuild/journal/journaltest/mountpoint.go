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
func MountPoint(t *testing.T, home bool) (h Interrupted, logs string) {
	t.Helper()
	h = New(t, state.StepSwap, false)
	live := h.J.Live.Path
	area := filepath.Join(live, ".resilver")
	logs = filepath.Join(filepath.Dir(live), "logs")
	h.Must(t, os.Mkdir(area, 0o700), os.Rename(h.J.Staged.Path, filepath.Join(area, "new")), os.Mkdir(logs, 0o700),
		os.WriteFile(filepath.Join(logs, "binlog.000001"), []byte("old"), 0o600),
		os.WriteFile(filepath.Join(logs, "error.log"), []byte("foreign"), 0o600))
	h.J.Staged.Path = filepath.Join(area, "new")
	h.Must(t, os.WriteFile(filepath.Join(h.J.Staged.Path, "binlog.000001"), []byte("new"), 0o600),
		os.WriteFile(filepath.Join(h.J.Staged.Path, "auto.cnf"), []byte("[auto]\n"), 0o600))
	paths := map[string]string{"log_bin_basename": filepath.Join(logs, "binlog"), "innodb_data_file_path": "ibdata1:12M:autoextend"}
	if home {
		paths["innodb_data_home_dir"] = logs
		h.Must(t, os.Rename(filepath.Join(live, "ibdata1"), filepath.Join(logs, "ibdata1")))
	}
	var err error
	h.J.DatadirInfo, err = datadir.Inspect(live)
	h.Must(t, err)
	p := datadir.StagingAreaInside(h.J.DatadirInfo)
	h.Must(t, p.Prepare())
	h.J.ExternalDirs, err = layout.ExternalDirs(p, paths, "")
	h.Must(t, err)
	if len(h.J.ExternalDirs) != 2 || swap.ByEntry(h.J.ExternalDirs) == nil {
		t.Fatalf("outside: %+v", h.J.ExternalDirs)
	}
	for _, part := range h.J.ExternalDirs {
		h.Must(t, part.Prepare("r1"), part.StageFrom(h.J.Staged, func(int64) int64 { return 0 }))
	}
	h.Must(t, datadir.MarkNoStart(live, "r1"))
	h.Save(t)
	return h, logs
}
