package service

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// maxOOMScoreAdj is added, in thousandths, to a process's share of the memory when the kernel chooses one
// to end: it comes before any that has 0, however large. Children inherit it (proc_pid_oom_score_adj(5)).
const maxOOMScoreAdj = 1000

// RaiseOOMScore has the kernel end this process and what it starts, the largest first, before a
// live mysqld where memory runs out. That takes no right. It is not for a Supervisor, whose
// mysqld dies with it.
func RaiseOOMScore() error { return setOOMScoreAdj(maxOOMScoreAdj) }

func setOOMScoreAdj(value int) error {
	return os.WriteFile("/proc/self/oom_score_adj", []byte(strconv.Itoa(value)), 0)
}

// withNormalOOMScore runs start while this process is as near to an ordinary one as the kernel lets it be,
// so that a server does not inherit RaiseOOMScore: set afterwards, its forks would be missed. Without
// CAP_SYS_RESOURCE the least is what the last process with that right has set, as systemd.
func (c *Command) withNormalOOMScore(start func() error) error {
	c.oomMu.Lock()
	defer c.oomMu.Unlock()
	text, err := os.ReadFile("/proc/self/oom_score_adj")
	if err != nil {
		return fmt.Errorf("read the OOM score adjustment that mysqld would inherit: %w", err)
	}
	was, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	now := 0
	for now < was && setOOMScoreAdj(now) != nil {
		now++
	}
	if now == maxOOMScoreAdj {
		c.opts.Logger.Warn("if mysqld runs as a child of the start command, the OOM killer will kill it first",
			"cure", "start the sidecar with OOMScoreAdjust=0 (`systemctl edit resilver`); the sidecar raises its own score")
	}
	if now < was {
		defer func() { _ = setOOMScoreAdj(was) }() // upwards it is never refused
	}
	return start()
}
