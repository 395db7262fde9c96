package service

import (
	"strings"
	"syscall"
)

// Killed reports whether SIGKILL ended the last process. It reads LastExit, which this package formats, because a
// supervisor of an older release sends nothing else.
func (s Status) Killed() bool {
	return strings.HasPrefix(s.LastExit, "signal: "+syscall.SIGKILL.String())
}
