package scan

import (
	"testing"
	"time"

	"resilver/watchdog/model"
)

// TestPauseAdaptsToPrimaryLoad checks that the primary reads for a tenth of the time, for two thirds of it in a hurry,
// less as it slows down, and not at all while it is much slower than before.
func TestPauseAdaptsToPrimaryLoad(t *testing.T) {
	const mb = 1 << 20
	for name, c := range map[string]struct {
		speeds  []int64 // MB in a second, of batches of one second
		maxRate int64
		hurry   bool
		rest    time.Duration // beside the half second that a comparison rests
		busy    bool
	}{
		"as it is":           {[]int64{400, 400}, 0, false, 8 * time.Second, false},
		"a session waits":    {[]int64{400, 400}, 0, true, 0, false},
		"bounded":            {[]int64{400}, 20 * mb, true, 18 * time.Second, false},
		"one slow batch":     {[]int64{400, 240}, 0, true, 0, false},
		"slower":             {[]int64{400, 100, 100}, 0, true, time.Second / 2, false},
		"much slower":        {[]int64{400, 10, 10, 10, 10}, 0, true, overloadPause, true},
		"faster than before": {[]int64{100, 400}, 0, true, 0, false},
	} {
		var p readRate
		var rest time.Duration
		var busy bool
		for _, speed := range c.speeds {
			rest, busy = p.pauseAfter(model.Checksums{Seconds: 1, Bytes: speed * mb}, c.maxRate, c.hurry)
		}
		if busy != c.busy || rest < c.rest || rest > c.rest+time.Second {
			t.Errorf("%s: it rests for %s, busy: %t", name, rest, busy)
		}
	}
	var p readRate
	p.pauseAfter(model.Checksums{Seconds: 1, Bytes: 400 * mb}, 0, true)
	if _, busy := p.pauseAfter(model.Checksums{Seconds: 0.1, Bytes: mb}, 0, true); busy {
		t.Error("a small table says that the primary is slow")
	}
	for range 10 {
		if rest, busy := p.pauseAfter(model.Checksums{Seconds: 0.5, Bytes: 500 * 16384, Chunks: make([]model.Chunk, 500)}, 0, true); busy || rest > 0 {
			t.Fatalf("after many small tables it rests for %s, busy: %t", rest, busy)
		}
	}
}
