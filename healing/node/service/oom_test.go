package service

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

func readOOMScoreAdj(t *testing.T, pid int) int {
	t.Helper()
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/oom_score_adj")
	must(t, err)
	value, err := strconv.Atoi(strings.TrimSpace(string(text)))
	must(t, err)
	return value
}

// TestOOMScoreIsNotInherited checks that the sidecar's helpers inherit its raised OOM score, but a server that the
// start command forks does not.
func TestOOMScoreIsNotInherited(t *testing.T) {
	before := readOOMScoreAdj(t, os.Getpid())
	must(t, RaiseOOMScore())
	t.Cleanup(func() { must(t, setOOMScoreAdj(max(before, 0))) })
	s := newServer(t)
	c, _ := newCommand(t, s)
	must(t, c.Start(t.Context()))
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	if got := readOOMScoreAdj(t, s.pid()); got > max(before, 0) {
		t.Errorf("the server has %d, and the sidecar began with %d", got, before)
	}
	if got := readOOMScoreAdj(t, newServer(t).run(t).Process.Pid); got != maxOOMScoreAdj {
		t.Errorf("a helper that is started afterwards has %d", got)
	}
}
