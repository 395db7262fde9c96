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
	// spacePause is how often free space is looked at where there is plenty.
	spacePause = 2 * time.Second
	// spaceHaste is how often it is looked at next to the limit.
	spaceHaste = 5 * time.Millisecond
	// fastest is what all that write together write in a second, at most.
	fastest = 2 << 30
	// underway is what still comes after a copy was given up: in pipes and
	// sockets, and in the buffers of those who write.
	underway = 32 << 20
	// lookEach is how many bytes a receiver passes on between two looks.
	lookEach = 8 << 20
)

// errNoRoom is a file system with less than must stay free.
var errNoRoom = errors.New("not enough disk space")

// spaceMonitor gives a copy up before it fills the file systems that the live
// server, and maybe raft and the journal, need. What a receiver here writes it
// counts; a private server that clones writes by itself, and is watched.
type spaceMonitor struct {
	dirs   []string
	keep   func(total int64) int64
	free   func(dir string) (free, total uint64, err error)
	giveUp context.CancelCauseFunc
}

func (r *Rebuild) spaceLeft(giveUp context.CancelCauseFunc) *spaceMonitor {
	dirs := []string{r.place.Root}
	for _, c := range r.covers() {
		dirs = append(dirs, c.Target)
	}
	return &spaceMonitor{dirs: dirs, keep: r.o.MinFree, free: datadir.Free, giveUp: giveUp}
}

// watch looks the more often the less is left: what could be written until the
// next look is still there.
func (s *spaceMonitor) watch(ctx context.Context) {
	for ctx.Err() == nil {
		spare, err := s.spare()
		if err != nil {
			s.giveUp(err)
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(pauseFor(spare)):
		}
	}
}

// whileThereIsRoom gives up what goes on beside the live server as soon as too little
// is free, until end is called.
func (r *Rebuild) whileThereIsRoom(ctx context.Context, giveUp context.CancelCauseFunc) (end func()) {
	ctx, stop := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() { r.spaceLeft(giveUp).watch(ctx) })
	return func() { stop(); watch.Wait() }
}

func pauseFor(spare int64) time.Duration {
	return min(spacePause, max(spaceHaste, time.Duration(float64(spare)/fastest*float64(time.Second))))
}

// reporting looks after so many bytes, too, while the receiver waits.
func (s *spaceMonitor) reporting(report func(done, total int64)) func(done, total int64) {
	looked := int64(0)
	return func(done, total int64) {
		report(done, total)
		if done >= looked && done < looked+lookEach {
			return
		}
		looked = done
		if _, err := s.spare(); err != nil {
			s.giveUp(err)
		}
	}
}

// spare is how much may still be written, on the file system with the least.
// Where nothing has to stay free the disk itself is the limit.
func (s *spaceMonitor) spare() (int64, error) {
	least := int64(fastest * spacePause / time.Second)
	for _, dir := range s.dirs {
		free, total, err := s.free(dir)
		if err != nil {
			return 0, err
		}
		keep := s.keep(int64(total))
		if keep <= 0 {
			continue
		}
		spare := int64(free) - keep - underway
		if spare < 0 {
			return 0, endf(errNoRoom, "the file system of %s has %s free, and %s must stay free (rebuild.min_free); up to %s was still in transit",
				dir, size.Text(int64(free)), size.Text(keep), size.Text(underway))
		}
		least = min(least, spare)
	}
	return least, nil
}

// room says that the file system of dir has need bytes, beside what stays free.
func (r *Rebuild) room(dir string, need int64) error {
	free, total, err := datadir.Free(dir)
	if err != nil {
		return err
	}
	keep := r.o.MinFree(int64(total))
	if int64(free)-need >= keep {
		return nil
	}
	return fmt.Errorf("the file system of %s has %s free, %s must stay free (rebuild.min_free), and %s is needed",
		dir, size.Text(int64(free)), size.Text(keep), size.Text(need))
}
