package stall

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallAllowsSlowProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got, err := Call(t.Context(), "work", time.Minute, func(ctx context.Context, advance func()) (int, error) {
			for range 100 {
				time.Sleep(59 * time.Second)
				advance()
			}
			return 7, ctx.Err()
		})
		if got != 7 || err != nil {
			t.Errorf("got %d, %v", got, err)
		}
	})
}

func TestCallLeavesHungWorkBehind(t *testing.T) {
	for limit, want := range map[time.Duration]error{time.Second: context.DeadlineExceeded, time.Hour: ErrStalled} {
		synctest.Test(t, func(t *testing.T) {
			hung := make(chan int)
			defer close(hung)
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()

			began := time.Now()
			_, err := Call(ctx, "work", time.Minute, func(context.Context, func()) (int, error) { return <-hung, nil })
			if took := time.Since(began); !errors.Is(err, want) || took != min(limit, time.Minute)+cleanupGrace {
				t.Errorf("got %v after %s, want %v", err, took, want)
			}
		})
	}
}
