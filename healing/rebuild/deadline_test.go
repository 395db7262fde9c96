package rebuild

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/mysqld"
	"resilver/healing/survey"
	"resilver/watchdog/state"
)

// TestClockOfAStepStandsStill: while a copy is compared the deadline of its
// rehearsal stands still, and what was left of it holds for all that comes after.
func TestClockOfAStepStandsStill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Rebuild{log: slog.New(slog.DiscardHandler), o: &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}}, Checksum: ChecksumFull, Failpoint: func(string) {}, Stepped: func(state.Step, time.Duration) {}}}
		for _, compared := range []time.Duration{0, 10 * time.Hour} {
			began := time.Now()
			err := r.step(t.Context(), step{state.StepRehearse, 30 * time.Minute, func(r *Rebuild, ctx context.Context) error {
				time.Sleep(20 * time.Minute)
				r.clock.pause()
				time.Sleep(compared)
				r.clock.resume()
				<-ctx.Done()
				return ctx.Err()
			}})
			if took := time.Since(began) - compared; took != 30*time.Minute || err == nil || !strings.Contains(err.Error(), "not done within 30m0s") {
				t.Errorf("compared for %s: ended after %s more: %v", compared, took, err)
			}
		}
	})
}
