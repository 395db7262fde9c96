package rebuild

import (
	"context"
	"fmt"

	"resilver/config/size"
	"resilver/healing/node/datadir"
)

// newSpaceMonitor returns a monitor for the free disk space in the directories that the clone is written to. Once
// started, the monitor calls cancel if too little is left.
func (r *Rebuild) newSpaceMonitor(cancel context.CancelCauseFunc) *datadir.SpaceMonitor {
	dirs := []string{r.staging.Root}
	for _, mount := range r.tablespaceMounts() {
		dirs = append(dirs, mount.Target)
	}
	return &datadir.SpaceMonitor{Dirs: dirs, MinFree: r.opts.MinFree, Free: datadir.FreeSpace, Cancel: cancel}
}

// watchFreeSpace polls, in the background, the free space on the file systems that hold the clone. It calls cancel if
// too little is left or the free space cannot be read. Call stop to end the polling.
func (r *Rebuild) watchFreeSpace(ctx context.Context, cancel context.CancelCauseFunc) (stop func()) {
	return r.newSpaceMonitor(cancel).WatchInBackground(ctx)
}

// requireFreeSpace returns an error if writing neededBytes to dir would leave less free space than the configuration
// key rebuild.min_free requires.
func (r *Rebuild) requireFreeSpace(dir string, neededBytes int64) error {
	free, total, err := datadir.FreeSpace(dir)
	if err != nil {
		return err
	}
	minFree := r.opts.MinFree(int64(total))
	if int64(free)-neededBytes >= minFree {
		return nil
	}
	return fmt.Errorf("the file system of %s has %s free, %s must stay free (rebuild.min_free), and %s is needed",
		dir, size.Text(int64(free)), size.Text(minFree), size.Text(neededBytes))
}
