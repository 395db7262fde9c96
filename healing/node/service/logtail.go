package service

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"time"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/safefile"
)

const (
	logTailBytes = 64 << 10 // bytes of a log's end that are read
	journalLines = "200"
)

// Tail is the end of a log file, empty where it cannot be read.
func Tail(path string) string {
	f, err := safefile.OpenFollowingLinks(path)
	if err != nil {
		return ""
	}
	return safefile.Tail(f, logTailBytes)
}

// LogTail is the end of what mysqld wrote to its standard error, where that is a
// file.
func (s Supervised) LogTail(ctx context.Context, _ time.Time) string {
	st, err := s.Status(ctx)
	if err != nil || st.Log == "" {
		return ""
	}
	return Tail(st.Log)
}

// LogTail is what the journal has of the unit since then: its last lines.
func (s *Systemd) LogTail(ctx context.Context, since time.Time) string {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "journalctl", "--unit="+s.opts.Unit, fmt.Sprintf("--since=@%d", since.Unix()), "--lines="+journalLines, "--output=cat", "--no-pager", "--quiet")
	cmd.WaitDelay = pipeDelay
	out, err := cmd.Output()
	if err != nil {
		return ""
	}
	return string(out)
}

// regularFilePath is the regular file that is written to through f, empty for none.
func regularFilePath(f *os.File) string {
	if f == nil {
		return ""
	}
	path, err := os.Readlink(proc.FDPath(f.Fd()))
	if err != nil {
		return ""
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return path
}
