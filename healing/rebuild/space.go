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
	// maxSpaceInterval is how often free space is looked at where there is plenty.
	maxSpaceInterval = 2 * time.Second
	// minSpaceInterval is how often it is looked at next to the limit.
	minSpaceInterval = 5 * time.Millisecond
	// maxWriteRate is what all that write together write in a second, at most.
	maxWriteRate = 2 << 30
	// inFlightBytes is what still comes after a copy was given up: in pipes and
	// sockets, and in the buffers of those who write.
	inFlightBytes = 32 << 20
	// spaceCheckBytes is how many bytes a receiver passes on between two looks.
	spaceCheckBytes = 8 << 20
)

// errNoSpace is a file system with less than must stay free.
var errNoSpace = errors.New("not enough disk space")

// spaceMonitor gives a copy up before it fills the file systems that the live
// server, and maybe raft and the journal, need. What a receiver here writes it
// counts; a private server that clones writes by itself, and is watched.
type spaceMonitor struct {
	dirs    []string
	minFree func(total int64) int64
	free    func(dir string) (free, total uint64, err error)
	cancel  context.CancelCauseFunc
}

func (r *Rebuild) newSpaceMonitor(giveUp context.CancelCauseFunc) *spaceMonitor {
	dirs := []string{r.staging.Root}
	for _, c := range r.tablespaceMounts() {
		dirs = append(dirs, c.Target)
	}
	return &spaceMonitor{dirs: dirs, minFree: r.opts.MinFree, free: datadir.Free, cancel: giveUp}
}

// watch looks the more often the less is left: what could be written until the
// next look is still there.
func (s *spaceMonitor) watch(ctx context.Context) {
	for ctx.Err() == nil {
		spare, err := s.headroom()
		if err != nil {
			s.cancel(err)
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(spaceInterval(spare)):
		}
	}
}

// watchFreeSpace gives up what goes on beside the live server as soon as too little
// is free, until end is called.
func (r *Rebuild) watchFreeSpace(ctx context.Context, giveUp context.CancelCauseFunc) (end func()) {
	ctx, stop := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() { r.newSpaceMonitor(giveUp).watch(ctx) })
	return func() { stop(); watch.Wait() }
}

func spaceInterval(spare int64) time.Duration {
	return min(maxSpaceInterval, max(minSpaceInterval, time.Duration(float64(spare)/maxWriteRate*float64(time.Second))))
}

// wrapProgress looks after so many bytes, too, while the receiver waits.
func (s *spaceMonitor) wrapProgress(report func(done, total int64)) func(done, total int64) {
	looked := int64(0)
	return func(done, total int64) {
		report(done, total)
		if done >= looked && done < looked+spaceCheckBytes {
			return
		}
		looked = done
		if _, err := s.headroom(); err != nil {
			s.cancel(err)
		}
	}
}

// headroom is how much may still be written, on the file system with the least.
// Where nothing has to stay free the disk itself is the limit.
func (s *spaceMonitor) headroom() (int64, error) {
	least := int64(maxWriteRate * maxSpaceInterval / time.Second)
	for _, dir := range s.dirs {
		free, total, err := s.free(dir)
		if err != nil {
			return 0, err
		}
		keep := s.minFree(int64(total))
		if keep <= 0 {
			continue
		}
		spare := int64(free) - keep - inFlightBytes
		if spare < 0 {
			return 0, outcomef(errNoSpace, "the file system of %s has %s free, and %s must stay free (rebuild.min_free); up to %s was still in transit",
				dir, size.Text(int64(free)), size.Text(keep), size.Text(inFlightBytes))
		}
		least = min(least, spare)
	}
	return least, nil
}

// requireFreeSpace says that the file system of dir has need bytes, beside what stays free.
func (r *Rebuild) requireFreeSpace(dir string, need int64) error {
	free, total, err := datadir.Free(dir)
	if err != nil {
		return err
	}
	keep := r.opts.MinFree(int64(total))
	if int64(free)-need >= keep {
		return nil
	}
	return fmt.Errorf("the file system of %s has %s free, %s must stay free (rebuild.min_free), and %s is needed",
		dir, size.Text(int64(free)), size.Text(keep), size.Text(need))
}
