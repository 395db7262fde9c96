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
	logTailBytes = 64 << 10
	journalLines = "200"
)

// ReadLogTail returns the end of a log file, or "" if it cannot be read.
func ReadLogTail(path string) string {
	f, err := safefile.OpenFollowingLinks(path)
	if err != nil {
		return ""
	}
	return safefile.Tail(f, logTailBytes)
}

// LogTail returns the end of mysqld's standard error, or "" unless that goes to a file.
func (s Supervised) LogTail(ctx context.Context, _ time.Time) string {
	status, err := s.Status(ctx)
	if err != nil || status.Log == "" {
		return ""
	}
	return ReadLogTail(status.Log)
}

// LogTail returns the last lines that the unit has written to the systemd journal since the given time.
func (s *Systemd) LogTail(ctx context.Context, since time.Time) string {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "journalctl", "--unit="+s.opts.Unit, fmt.Sprintf("--since=@%d", since.Unix()),
		"--lines="+journalLines, "--output=cat", "--no-pager", "--quiet")
	cmd.WaitDelay = pipeDelay
	output, err := cmd.Output()
	if err != nil {
		return ""
	}
	return string(output)
}

// regularFilePath returns the path of the open file f, or "" if f is nil or not a regular file.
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
