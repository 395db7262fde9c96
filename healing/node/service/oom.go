package service

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// maxOOMScoreAdj makes the OOM killer choose a process before any process with an adjustment of 0, however large. The
// kernel adds the value, in thousandths, to the process's share of the memory. Children inherit it; see
// proc_pid_oom_score_adj(5).
const maxOOMScoreAdj = 1000

// RaiseOOMScore makes the OOM killer choose this process and its children before the live mysqld. Among them, the
// largest is killed first. Raising the score needs no privilege. The process that runs mysqld as its child (a
// [Supervisor]) must not call RaiseOOMScore, because mysqld dies when that process is killed.
func RaiseOOMScore() error { return setOOMScoreAdj(maxOOMScoreAdj) }

func setOOMScoreAdj(value int) error {
	return os.WriteFile("/proc/self/oom_score_adj", []byte(strconv.Itoa(value)), 0)
}

// withNormalOOMScore calls start, which starts mysqld, while this process's OOM score adjustment is as close to 0 as
// the kernel allows. mysqld would otherwise inherit the sidecar's raised value, and be the OOM killer's first choice.
// Changing the child's value after the start would miss the processes that it has already forked.
func (c *Command) withNormalOOMScore(start func() error) error {
	c.oomMu.Lock()
	defer c.oomMu.Unlock()

	text, err := os.ReadFile("/proc/self/oom_score_adj")
	if err != nil {
		return fmt.Errorf("read the OOM score adjustment that mysqld would inherit: %w", err)
	}
	original, _ := strconv.Atoi(strings.TrimSpace(string(text)))

	// Without CAP_SYS_RESOURCE, the minimum is the value that a process with that capability, such as systemd, set last.
	lowest := 0
	for lowest < original && setOOMScoreAdj(lowest) != nil {
		lowest++
	}
	if lowest == maxOOMScoreAdj {
		c.opts.Logger.Warn("if mysqld runs as a child of the start command, the OOM killer will kill it first",
			"cure", "start the sidecar with OOMScoreAdjust=0 (`systemctl edit resilver`); the sidecar raises its own score")
	}
	if lowest < original {
		defer func() { _ = setOOMScoreAdj(original) }() // raising the value is always allowed
	}

	return start()
}
