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

// NewOnMountPoint creates and saves a rebuild that was interrupted before swapping the clone into a datadir that is a
// mount point. The clone is therefore staged inside the datadir. The binary logs are in a separate directory, which is
// returned as logs. With externalDataHome, the system tablespace is in that directory too. Nothing is really mounted,
// which makes no difference once the staging area has been chosen.
func NewOnMountPoint(t *testing.T, externalDataHome bool) (r Interrupted, logs string) {
	t.Helper()
	r = New(t, state.StepSwap, false)
	live := r.Journal.Live.Path
	area := filepath.Join(live, ".resilver")
	logs = filepath.Join(filepath.Dir(live), "logs")

	r.Must(t, os.Mkdir(area, 0o700))
	r.Must(t, os.Rename(r.Journal.Staged.Path, filepath.Join(area, "new")))
	r.Must(t, os.Mkdir(logs, 0o700))
	r.Must(t, os.WriteFile(filepath.Join(logs, "binlog.000001"), []byte("old"), 0o600))
	r.Must(t, os.WriteFile(filepath.Join(logs, "error.log"), []byte("foreign"), 0o600))

	r.Journal.Staged.Path = filepath.Join(area, "new")
	r.Must(t, os.WriteFile(filepath.Join(r.Journal.Staged.Path, "binlog.000001"), []byte("new"), 0o600))
	r.Must(t, os.WriteFile(filepath.Join(r.Journal.Staged.Path, "auto.cnf"), []byte("[auto]\n"), 0o600))

	paths := map[string]string{"log_bin_basename": filepath.Join(logs, "binlog"), "innodb_data_file_path": "ibdata1:12M:autoextend"}
	if externalDataHome {
		paths["innodb_data_home_dir"] = logs
		r.Must(t, os.Rename(filepath.Join(live, "ibdata1"), filepath.Join(logs, "ibdata1")))
	}

	var err error
	r.Journal.DatadirInfo, err = datadir.Inspect(live)
	r.Must(t, err)
	staging := datadir.StagingAreaInside(r.Journal.DatadirInfo)
	r.Must(t, staging.Prepare())
	r.Journal.ManagedDirs, err = layout.ExternalDirs(staging, paths, "")
	r.Must(t, err)
	if len(r.Journal.ManagedDirs) != 2 || swap.ManagedDatadir(r.Journal.ManagedDirs) == nil {
		t.Fatalf("external directories: %+v", r.Journal.ManagedDirs)
	}

	for _, dir := range r.Journal.ManagedDirs {
		r.Must(t, dir.Prepare("r1"))
		r.Must(t, dir.StageFrom(r.Journal.Staged, func(int64) int64 { return 0 }))
	}
	r.Must(t, datadir.MarkNoStart(live, "r1"))
	r.Save(t)
	return r, logs
}
