package sidecar

import (
	"runtime"
	"testing"
)

// TestProcLimiterUsesAllCoresOnlyWhileStreaming also checks that releasing a stream twice has no further effect.
func TestProcLimiterUsesAllCoresOnlyWhileStreaming(t *testing.T) {
	t.Cleanup(runtime.SetDefaultGOMAXPROCS)
	runtime.SetDefaultGOMAXPROCS()
	all := runtime.GOMAXPROCS(0)
	want := func(n int, when string) {
		t.Helper()
		if got := runtime.GOMAXPROCS(0); got != n {
			t.Errorf("%s it runs on %d cores, want %d", when, got, n)
		}
	}
	c := &procLimiter{}
	c.limitIfIdle()
	want(1, "at rest")
	first, second := c.useAllCores(), c.useAllCores()
	want(all, "with two streams")
	first()
	first()
	c.limitIfIdle()
	want(all, "with one stream left")
	second()
	want(1, "after the last stream")
}
