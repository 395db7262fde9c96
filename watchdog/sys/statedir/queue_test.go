package statedir

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestQueueKeepsTheNewestWriteWhileTheDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		var written []int
		thaw := make(chan struct{})
		began := time.Now()

		for i := range 4 {
			err := q.Write(time.Second, func() error {
				<-thaw
				written = append(written, i)
				return nil
			})
			if !errors.Is(err, ErrTimeout) {
				t.Errorf("write %d returned %v", i, err)
			}
		}
		if waited := time.Since(began); waited != time.Second || !q.HasPendingWrites() {
			t.Errorf("waited %s, want one timeout; busy: %t", waited, q.HasPendingWrites())
		}

		close(thaw)
		q.Wait()
		if !slices.Equal(written, []int{0, 3}) || q.HasPendingWrites() {
			t.Errorf("written: %v; busy: %t", written, q.HasPendingWrites())
		}
	})
}

func TestQueueWaitsBehindASlowWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		full := errors.New("disk full")

		q.Submit(func() error { time.Sleep(time.Hour); return nil })
		if err := q.Write(NoTimeout, func() error { return full }); !errors.Is(err, full) {
			t.Errorf("got %v, want the error of the second write", err)
		}
	})
}

func TestReaderFallsBackOnItsLastResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Reader[int]
		if got := r.Latest(func() int { time.Sleep(time.Second); return 1 }); got != 1 {
			t.Errorf("a slow first read returned %d", got)
		}

		thaw := make(chan struct{})
		began := time.Now()
		for range 3 {
			got, err := r.Read(ShortTimeout, func() int { <-thaw; return 2 })
			if got != 1 || !errors.Is(err, ErrTimeout) {
				t.Errorf("a hung read returned %d, %v", got, err)
			}
		}
		if waited := time.Since(began); waited != ShortTimeout {
			t.Errorf("waited %s, want one timeout", waited)
		}

		close(thaw)
		synctest.Wait()
		if got, err := r.Read(ShortTimeout, func() int { return 3 }); got != 3 || err != nil {
			t.Errorf("after the disk returned: %d, %v", got, err)
		}
	})
}
