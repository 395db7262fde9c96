package datadir

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"resilver/config/size"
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

// ErrNoSpace means that a file system has reached rebuild.min_free.
var ErrNoSpace = errors.New("not enough disk space")

// SpaceMonitor cancels cloning before it fills a file system that the live server, Raft or the journal needs. A
// stream that the sidecar receives is checked by byte count. A temporary mysqld writes on its own, so free space is
// also polled.
type SpaceMonitor struct {
	Dirs    []string
	MinFree func(total int64) int64
	Free    func(dir string) (free, total uint64, err error) // [FreeSpace], except in tests
	Cancel  context.CancelCauseFunc
}

// Watch polls free space until ctx ends. If free space reaches the limit or cannot be read, it calls s.Cancel with the
// error and returns.
func (s *SpaceMonitor) Watch(ctx context.Context) {
	for ctx.Err() == nil {
		headroom, err := s.Headroom()
		if err != nil {
			s.Cancel(err)
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(spaceInterval(headroom)):
		}
	}
}

// WatchInBackground runs [SpaceMonitor.Watch] until stop is called.
func (s *SpaceMonitor) WatchInBackground(ctx context.Context) (stop func()) {
	ctx, cancelWatch := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { s.Watch(ctx) })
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

// WrapProgress returns a progress callback that calls report, and checks free space after every spaceCheckBytes. If too
// little is left, it cancels the clone. The code that receives the clone's stream waits for the callback, so it cannot
// write far past the limit.
func (s *SpaceMonitor) WrapProgress(report func(done, total int64)) func(done, total int64) {
	checkedAt := int64(0)
	return func(done, total int64) {
		report(done, total)
		if done >= checkedAt && done < checkedAt+spaceCheckBytes {
			return
		}
		checkedAt = done
		if _, err := s.Headroom(); err != nil {
			s.Cancel(err)
		}
	}
}

// Headroom returns how many bytes may still be written before one of the monitored file systems reaches its minimum of
// free space. It returns ErrNoSpace if one has reached it. File systems without a minimum are ignored. The result is at
// most the number of bytes that can be written within maxSpaceInterval.
func (s *SpaceMonitor) Headroom() (int64, error) {
	least := int64(maxWriteRate * maxSpaceInterval / time.Second)
	for _, dir := range s.Dirs {
		free, total, err := s.Free(dir)
		if err != nil {
			return 0, err
		}
		minFree := s.MinFree(int64(total))
		if minFree <= 0 {
			continue
		}
		available := int64(free) - minFree - inFlightBytes
		if available < 0 {
			return 0, fmt.Errorf("%w: the file system of %s has %s free, and %s must stay free (rebuild.min_free); up to %s was still in transit",
				ErrNoSpace, dir, size.Text(int64(free)), size.Text(minFree), size.Text(inFlightBytes))
		}
		least = min(least, available)
	}
	return least, nil
}
