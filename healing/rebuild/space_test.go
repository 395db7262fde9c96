package rebuild

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// disk is a file system that is written to at a steady rate, by the clock.
type disk struct {
	free, total int64
	rate        int64 // bytes per second
	began       time.Time
}

func (d *disk) now() int64 { return d.free - int64(time.Since(d.began).Seconds()*float64(d.rate)) }

func (d *disk) left(string) (free, total uint64, err error) {
	return uint64(max(0, d.now())), uint64(d.total), nil
}

// TestReserveIsKeptWhileCopying: whatever the rate, what must stay free is free
// when the copy is given up, and a little more for what is on its way; and it is
// not given up long before.
func TestReserveIsKeptWhileCopying(t *testing.T) {
	const keep, room = 5 << 30, 3 << 30
	for _, rate := range []int64{10 << 20, 175 << 20, 1 << 30, 2 << 30} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancelCause(t.Context())
			d := &disk{free: keep + room, total: 100 << 30, rate: rate, began: time.Now()}
			s := &spaceMonitor{dirs: []string{"/data"}, minFree: func(int64) int64 { return keep }, free: d.left, cancel: cancel}
			s.watch(ctx)
			if over := d.now() - keep; over < inFlightBytes/2 || over > inFlightBytes {
				t.Errorf("at %d MiB/s: given up %d MiB above what must stay free", rate>>20, over>>20)
			}
			if why := context.Cause(ctx).Error(); !strings.Contains(why, "5.0 GiB must stay free (rebuild.min_free)") {
				t.Errorf("given up with: %s", why)
			}
		})
	}
}

// TestReceiverLooksByBytes: a receiver that is faster than any clock is stopped
// all the same, also where it begins anew.
func TestReceiverLooksByBytes(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	d, reported := &disk{free: 300 << 20, total: 1 << 30, began: time.Now()}, int64(0)
	s := &spaceMonitor{dirs: []string{"/data"}, minFree: func(int64) int64 { return 100 << 20 }, free: d.left, cancel: cancel}
	report := s.wrapProgress(func(done, _ int64) { reported = done })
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
		t.Errorf("%d MiB are left of 100 that must be, given up: %v", d.free>>20, context.Cause(ctx))
	}
}

// TestNothingToKeepFree: with rebuild.min_free at 0 the disk itself is the limit.
func TestNothingToKeepFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Minute, func() { cancel(nil) })
		d := &disk{total: 1 << 30, began: time.Now()}
		s := &spaceMonitor{dirs: []string{"/data"}, minFree: func(int64) int64 { return 0 }, free: d.left, cancel: cancel}
		s.watch(ctx)
		if why := context.Cause(ctx); why != context.Canceled { //nolint:errorlint // this very cause
			t.Errorf("given up: %v", why)
		}
	})
}
