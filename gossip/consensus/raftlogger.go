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

// raftLogRepeatInterval is how often one message about one peer may be repeated: raft
// says "failed to contact" up to a hundred times a second.
const raftLogRepeatInterval = 30 * time.Second

// raftLogSink writes to slog what raft logs. Raft's info and below go to debug: its
// elections are not the operator's events, the node logs those itself. Its warnings
// are information: each new group begins with some, and being cut off is told by the node.
type raftLogSink struct {
	log *slog.Logger

	mu       sync.Mutex
	loggedAt map[string]time.Time // when a message was last written
}

// newRaftLogger writes nothing itself: all goes to its sink.
func newRaftLogger(l *slog.Logger) hclog.Logger {
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Off, Output: io.Discard})
	logger.RegisterSink(&raftLogSink{log: l, loggedAt: map[string]time.Time{}})
	return logger
}

// shouldLog says whether the message may be written now.
func (l *raftLogSink) shouldLog(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if last, ok := l.loggedAt[key]; ok && now.Sub(last) < raftLogRepeatInterval {
		return false
	}
	if len(l.loggedAt) > 256 {
		clear(l.loggedAt)
	}
	l.loggedAt[key] = now
	return true
}

// Accept implements hclog.SinkAdapter.
func (l *raftLogSink) Accept(name string, level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	switch {
	case level > hclog.Warn:
		to = slog.LevelWarn
	case level == hclog.Warn:
		to = slog.LevelInfo
	}
	if level < hclog.Debug || !l.log.Enabled(context.Background(), to) {
		return
	}
	if to > slog.LevelDebug && !l.shouldLog(msg+peerSuffix(args)) {
		return
	}
	attrs := []any{"from", name}
	for i, a := range args {
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			a = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
		// A key of slog's own would stand in the line twice.
		if i%2 == 0 && (a == slog.TimeKey || a == slog.LevelKey || a == slog.MessageKey) {
			a = fmt.Sprint("raft_", a)
		}
		attrs = append(attrs, a)
	}
	l.log.Log(context.Background(), to, strings.ToLower(msg), attrs...)
}

// peerSuffix is the peer that a message is about.
func peerSuffix(args []any) string {
	for i := 0; i+1 < len(args); i += 2 {
		if k, _ := args[i].(string); k == "peer" || k == "server-id" || k == "target" {
			return fmt.Sprint(" ", args[i+1])
		}
	}
	return ""
}
