package datadir

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeDisk is a file system that fills at a constant rate.
type fakeDisk struct {
	free    int64 // at the start
	total   int64
	rate    int64 // bytes per second
	started time.Time
}

func (d *fakeDisk) freeNow() int64 {
	return d.free - int64(time.Since(d.started).Seconds()*float64(d.rate))
}

func (d *fakeDisk) usage(string) (free, total uint64, err error) {
	return uint64(max(0, d.freeNow())), uint64(d.total), nil
}

// TestReserveIsKeptWhileCopying checks that at any write rate the clone is cancelled while rebuild.min_free is still
// free, plus a margin for data in flight, and not much earlier.
func TestReserveIsKeptWhileCopying(t *testing.T) {
	const keep, room = 5 << 30, 3 << 30
	for _, rate := range []int64{10 << 20, 175 << 20, 1 << 30, 2 << 30} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancelCause(t.Context())
			d := &fakeDisk{free: keep + room, total: 100 << 30, rate: rate, started: time.Now()}
			s := &SpaceMonitor{Dirs: []string{"/data"}, MinFree: func(int64) int64 { return keep }, Free: d.usage, Cancel: cancel}
			s.Watch(ctx)
			if over := d.freeNow() - keep; over < inFlightBytes/2 || over > inFlightBytes {
				t.Errorf("at %d MiB/s: cancelled %d MiB above what must stay free", rate>>20, over>>20)
			}
			if why := context.Cause(ctx).Error(); !strings.Contains(why, "5.0 GiB must stay free (rebuild.min_free)") {
				t.Errorf("cancelled with: %s", why)
			}
		})
	}
}

// TestSpaceIsAlsoCheckedByBytesReceived checks that a transfer that outruns the periodic check is still stopped, even
// if its byte count restarts from zero.
func TestSpaceIsAlsoCheckedByBytesReceived(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	d, reported := &fakeDisk{free: 300 << 20, total: 1 << 30, started: time.Now()}, int64(0)
	s := &SpaceMonitor{Dirs: []string{"/data"}, MinFree: func(int64) int64 { return 100 << 20 }, Free: d.usage, Cancel: cancel}
	report := s.WrapProgress(func(done, _ int64) { reported = done })
	for range 2 {
		for done := int64(1 << 20); done <= 90<<20 && ctx.Err() == nil; done += 1 << 20 {
			d.free -= 1 << 20
			report(done, 0)
			if reported != done {
				t.Fatalf("%d reported as %d", done, reported)
			}
		}
	}
	if ctx.Err() == nil || d.free < 100<<20+inFlightBytes-spaceCheckBytes {
		t.Errorf("%d MiB are left of 100 that must be, cancelled: %v", d.free>>20, context.Cause(ctx))
	}
}

// TestZeroMinFreeNeverCancelsTheClone checks that the size of the disk is the only limit if rebuild.min_free is 0.
func TestZeroMinFreeNeverCancelsTheClone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Minute, func() { cancel(nil) })
		d := &fakeDisk{total: 1 << 30, started: time.Now()}
		s := &SpaceMonitor{Dirs: []string{"/data"}, MinFree: func(int64) int64 { return 0 }, Free: d.usage, Cancel: cancel}
		s.Watch(ctx)
		if why := context.Cause(ctx); why != context.Canceled { //nolint:errorlint // it must be this cause, not a wrapper
			t.Errorf("cancelled: %v", why)
		}
	})
}
