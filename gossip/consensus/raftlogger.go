package consensus

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

const (
	// raftLogRepeatInterval is the minimum time between two identical messages about the same peer. Raft logs
	// "failed to contact" up to a hundred times a second.
	raftLogRepeatInterval = 30 * time.Second
	// maxTrackedMessages limits how many distinct messages the rate limit remembers.
	maxTrackedMessages = 256
)

// raftLogSink forwards the log messages of the Raft library to slog, and rate-limits them.
type raftLogSink struct {
	log *slog.Logger

	mu       sync.Mutex
	loggedAt map[string]time.Time // by message and peer
}

// newRaftLogger returns a logger for the Raft library that writes only to log.
func newRaftLogger(log *slog.Logger) hclog.Logger {
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Off, Output: io.Discard})
	logger.RegisterSink(&raftLogSink{log: log, loggedAt: map[string]time.Time{}})
	return logger
}

// Accept writes one message of the Raft library to the sidecar's log, at a lower level. Above debug level, it drops a
// message that was logged recently. It implements hclog.SinkAdapter.
func (s *raftLogSink) Accept(name string, raftLevel hclog.Level, msg string, args ...any) {
	level := demoteLevel(raftLevel)
	if raftLevel < hclog.Debug || !s.log.Enabled(context.Background(), level) {
		return
	}
	if level > slog.LevelDebug && !s.shouldLog(msg+peerKeySuffix(args)) {
		return
	}

	attrs := []any{"from", name}
	for i, arg := range args {
		if format, ok := arg.(hclog.Format); ok && len(format) > 0 {
			arg = fmt.Sprintf(fmt.Sprint(format[0]), format[1:]...)
		}
		// A key that slog itself uses would appear twice in the line.
		isKey := i%2 == 0
		if isKey && (arg == slog.TimeKey || arg == slog.LevelKey || arg == slog.MessageKey) {
			arg = fmt.Sprint("raft_", arg)
		}
		attrs = append(attrs, arg)
	}
	s.log.Log(context.Background(), level, strings.ToLower(msg), attrs...)
}

// demoteLevel maps a log level of the Raft library to the next lower level of slog, because Raft's messages add little
// to the sidecar's own. Raft logs elections as info, but the sidecar logs them too. Raft warns whenever a new cluster
// starts. It also warns of a network partition, but the sidecar reports that too.
func demoteLevel(level hclog.Level) slog.Level {
	switch {
	case level > hclog.Warn:
		return slog.LevelWarn
	case level == hclog.Warn:
		return slog.LevelInfo
	}
	return slog.LevelDebug
}

// shouldLog reports whether the message identified by key has not been logged recently, and if so marks it as logged.
func (s *raftLogSink) shouldLog(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	if last, ok := s.loggedAt[key]; ok && now.Sub(last) < raftLogRepeatInterval {
		return false
	}

	if len(s.loggedAt) > maxTrackedMessages {
		clear(s.loggedAt)
	}
	s.loggedAt[key] = now
	return true
}

// peerKeySuffix returns a space and the name of the peer in a Raft log message's key-value arguments, or "" if they
// name no peer. The caller appends it to the message, so that the same message about another peer does not count as a
// repeat.
func peerKeySuffix(args []any) string {
	for i := 0; i+1 < len(args); i += 2 {
		key, _ := args[i].(string)
		if key == "peer" || key == "server-id" || key == "target" {
			return fmt.Sprint(" ", args[i+1])
		}
	}
	return ""
}
