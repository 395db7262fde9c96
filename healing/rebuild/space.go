package rebuild

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"resilver/config/size"
	"resilver/healing/node/datadir"
)

const (
	// maxSpaceInterval is the time between checks while there is plenty of free space.
	maxSpaceInterval = 2 * time.Second
	// minSpaceInterval is the time between checks near the limit.
	minSpaceInterval = 5 * time.Millisecond
	// maxWriteRate is the assumed upper bound for all writers together, in bytes per second.
	maxWriteRate = 2 << 30
	// inFlightBytes allows for data in pipes, sockets and buffers, which is still written after a cancellation.
	inFlightBytes = 32 << 20
	// spaceCheckBytes is how much of a stream is received between two checks.
	spaceCheckBytes = 8 << 20
)

// errNoSpace means that a file system has reached rebuild.min_free.
var errNoSpace = errors.New("not enough disk space")

// spaceMonitor cancels cloning before it fills a file system that the live server, Raft or the journal needs. A
// stream that the sidecar receives is checked by byte count. A temporary mysqld writes on its own, so free space is
// also polled.
type spaceMonitor struct {
	dirs    []string
	minFree func(total int64) int64
	free    func(dir string) (free, total uint64, err error)
	cancel  context.CancelCauseFunc
}

// newSpaceMonitor returns a monitor for the free disk space in the directories that the clone is written to. Once
// started, the monitor calls cancel if too little is left.
func (r *Rebuild) newSpaceMonitor(cancel context.CancelCauseFunc) *spaceMonitor {
	dirs := []string{r.staging.Root}
	for _, mount := range r.tablespaceMounts() {
		dirs = append(dirs, mount.Target)
	}
	return &spaceMonitor{dirs: dirs, minFree: r.opts.MinFree, free: datadir.FreeSpace, cancel: cancel}
}

// watch polls free space until ctx ends. If free space reaches the limit or cannot be read, it calls s.cancel with the
// error and returns.
func (s *spaceMonitor) watch(ctx context.Context) {
	for ctx.Err() == nil {
		headroom, err := s.headroom()
		if err != nil {
			s.cancel(err)
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(spaceInterval(headroom)):
		}
	}
}

// watchFreeSpace polls, in the background, the free space on the file systems that hold the clone. It calls cancel if
// too little is left or the free space cannot be read. Call stop to end the polling.
func (r *Rebuild) watchFreeSpace(ctx context.Context, cancel context.CancelCauseFunc) (stop func()) {
	ctx, cancelWatch := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { r.newSpaceMonitor(cancel).watch(ctx) })
	return func() {
		cancelWatch()
		watcher.Wait()
	}
}

// spaceInterval returns how long to wait before checking free disk space again. headroom is the number of bytes that
// may still be written. The result is the time that writing them takes at maxWriteRate, kept between minSpaceInterval
// and maxSpaceInterval.
func spaceInterval(headroom int64) time.Duration {
	timeToFill := time.Duration(float64(headroom) / maxWriteRate * float64(time.Second))
	return min(maxSpaceInterval, max(minSpaceInterval, timeToFill))
}

// wrapProgress returns a progress callback that calls report, and checks free space after every spaceCheckBytes. If too
// little is left, it cancels the clone. The code that receives the clone's stream waits for the callback, so it cannot
// write far past the limit.
func (s *spaceMonitor) wrapProgress(report func(done, total int64)) func(done, total int64) {
	checkedAt := int64(0)
	return func(done, total int64) {
		report(done, total)
		if done >= checkedAt && done < checkedAt+spaceCheckBytes {
			return
		}
		checkedAt = done
		if _, err := s.headroom(); err != nil {
			s.cancel(err)
		}
	}
}

// headroom returns how many bytes may still be written before one of the monitored file systems reaches its minimum of
// free space. It returns errNoSpace if one has reached it. File systems without a minimum are ignored. The result is at
// most the number of bytes that can be written within maxSpaceInterval.
func (s *spaceMonitor) headroom() (int64, error) {
	least := int64(maxWriteRate * maxSpaceInterval / time.Second)
	for _, dir := range s.dirs {
		free, total, err := s.free(dir)
		if err != nil {
			return 0, err
		}
		minFree := s.minFree(int64(total))
		if minFree <= 0 {
			continue
		}
		available := int64(free) - minFree - inFlightBytes
		if available < 0 {
			return 0, outcomef(errNoSpace, "the file system of %s has %s free, and %s must stay free (rebuild.min_free); up to %s was still in transit",
				dir, size.Text(int64(free)), size.Text(minFree), size.Text(inFlightBytes))
		}
		least = min(least, available)
	}
	return least, nil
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
