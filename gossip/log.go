package gossip

import (
	"context"
	"log"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"time"

	"resilver/watchdog/sys/connlimit"
)

// repeatedLineInterval is how long a line that repeats is kept at debug.
const repeatedLineInterval = 30 * time.Second

// logHints say what lines of memberlist's mean that do not explain themselves.
var logHints = []struct{ part, hint string }{
	{"unacceptable label", "the other node belongs to another cluster: compare cluster.name and the addresses in cluster.join"},
	{"label header", "the other node belongs to another cluster: compare cluster.name and the addresses in cluster.join"},
	{"installed keys could decrypt", "the other node uses a different gossip key: compare cluster.gossip_key_file"},
	{"remote state is encrypted", "the other node has a gossip key and this one has none: compare cluster.gossip_key_file"},
	{"encryption is configured but remote state is not", "the other node has no gossip key: compare cluster.gossip_key_file"},
	{"read/write on closed pipe", "the other node closed the connection: its cluster.name or gossip key may differ"},
	{"Conflicting address", "two nodes have the same name: compare node.name"},
	{"UDP probes failed", "TCP works and UDP does not: open the gossip port for UDP too"},
}

// memberlistLogWriter takes memberlist's lines: "[LEVEL] memberlist: text".
type memberlistLogWriter struct {
	log *slog.Logger

	mu         sync.Mutex
	lastLogged map[string]time.Time
}

func newMemberlistLogger(l *slog.Logger) *log.Logger {
	return log.New(&memberlistLogWriter{log: connlimit.Logger(l), lastLogged: map[string]time.Time{}}, "", 0)
}

// Write logs one line.
func (l *memberlistLogWriter) Write(b []byte) (int, error) {
	level, text := parseLogLine(string(b))
	attrs := []slog.Attr{slog.String("line", text)}
	for _, h := range logHints {
		if strings.Contains(text, h.part) {
			attrs = append(attrs, slog.String("hint", h.hint))
			level = max(level, slog.LevelWarn)
			break
		}
	}
	if level > slog.LevelDebug && l.suppressRepeat(text) {
		level = slog.LevelDebug
	}
	l.log.LogAttrs(context.Background(), level, "memberlist", attrs...)
	return len(b), nil
}

// parseLogLine reads the level in brackets; a line without one is a warning.
func parseLogLine(line string) (slog.Level, string) {
	line = strings.TrimSpace(line)
	level, text := slog.LevelWarn, line
	if rest, ok := strings.CutPrefix(line, "["); ok {
		if word, after, ok := strings.Cut(rest, "]"); ok {
			text = strings.TrimSpace(after)
			switch word {
			case "DEBUG":
				level = slog.LevelDebug
			case "INFO":
				level = slog.LevelInfo
			case "ERR", "ERROR":
				level = slog.LevelError
			}
		}
	}
	return level, strings.TrimPrefix(text, "memberlist: ")
}

// portNumber is what differs between two lines about the same.
var portNumber = regexp.MustCompile(`:[0-9]+`)

// suppressRepeat says that the same line, port numbers aside, was logged a moment ago.
func (l *memberlistLogWriter) suppressRepeat(text string) bool {
	key := portNumber.ReplaceAllString(text, "")
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if t, ok := l.lastLogged[key]; ok && now.Sub(t) < repeatedLineInterval {
		return true
	}
	if len(l.lastLogged) > 256 {
		clear(l.lastLogged)
	}
	l.lastLogged[key] = now
	return false
}
