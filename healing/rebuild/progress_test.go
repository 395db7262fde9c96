package rebuild

import (
	"testing"
	"time"
)

// TestCopiedBytesAreCountedAsTheyArrive also checks that the bytes of a second clone method are counted exactly once.
func TestCopiedBytesAreCountedAsTheyArrive(t *testing.T) {
	var sum int64
	r := Rebuild{opts: &Options{OnBytesCopied: func(n int64) { sum += n }}}
	for _, step := range []struct{ done, want int64 }{{10, 10}, {30, 30}, {30, 30}, {0, 30}, {5, 35}, {4, 35}} {
		if r.reportProgress(step.done, 100); sum != step.want {
			t.Errorf("after %d bytes: counted %d, want %d", step.done, sum, step.want)
		}
	}
}

func TestRateMeterMeasuresBytesPerSecond(t *testing.T) {
	var m rateMeter
	start := time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)
	if r := m.perSecond(start); r != 0 {
		t.Errorf("nothing measured: %f", r)
	}
	for i := range 30 {
		m.add(start.Add(time.Duration(i)*time.Second), int64(i)*100)
	}
	if r := m.perSecond(start.Add(29 * time.Second)); r < 95 || r > 105 {
		t.Errorf("rate %f, want about 100", r)
	}
}
