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

// repeatedLineInterval is how long repeats of a line are logged only at debug level.
const repeatedLineInterval = 30 * time.Second

// logHints explain the memberlist log lines that an operator would not understand. The first match applies.
var logHints = []struct{ substring, hint string }{
	{`unacceptable label ""`, "the sender named no cluster: it is a port check or another program, or a sidecar that timed out"},
	{"unacceptable label", "the other node belongs to another cluster: compare cluster.name and the addresses in cluster.join"},
	{"label header", "the other node belongs to another cluster: compare cluster.name and the addresses in cluster.join"},
	{"installed keys could decrypt", "the other node uses a different gossip key: compare cluster.gossip_key_file"},
	{"remote state is encrypted", "the other node has a gossip key and this one has none: compare cluster.gossip_key_file"},
	{"encryption is configured but remote state is not", "the other node has no gossip key: compare cluster.gossip_key_file"},
	{"read/write on closed pipe", "the other node closed the connection: its cluster.name or gossip key may differ"},
	{"Conflicting address", "a node has a new address; if this lasts for a minute, two nodes have the same name: compare node.name"},
	{"UDP probes failed", "TCP works and UDP does not: open the gossip port for UDP too"},
}

// memberlistLogWriter passes memberlist's log lines to slog. They have the form "[LEVEL] memberlist: text".
type memberlistLogWriter struct {
	log *slog.Logger

	mu         sync.Mutex
	lastLogged map[string]time.Time // by text, without port numbers
}

func newMemberlistLogger(logger *slog.Logger) *log.Logger {
	writer := &memberlistLogWriter{log: connlimit.Logger(logger), lastLogged: map[string]time.Time{}}
	return log.New(writer, "", 0)
}

// Write passes one line of memberlist's log to the sidecar's logger. If logHints has an explanation for the line, Write
// adds that, and logs at least a warning. A recently repeated line is demoted to debug level.
func (w *memberlistLogWriter) Write(line []byte) (int, error) {
	level, text := parseLogLine(string(line))

	attrs := []slog.Attr{slog.String("line", text)}
	for _, known := range logHints {
		if strings.Contains(text, known.substring) {
			attrs = append(attrs, slog.String("hint", known.hint))
			level = max(level, slog.LevelWarn)
			break
		}
	}
	if level > slog.LevelDebug && w.isRecentRepeat(text) {
		level = slog.LevelDebug
	}

	w.log.LogAttrs(context.Background(), level, "memberlist", attrs...)
	return len(line), nil
}

// parseLogLine splits a memberlist log line into its level and its text. A line without a known level is a warning.
func parseLogLine(line string) (slog.Level, string) {
	level := slog.LevelWarn
	text := strings.TrimSpace(line)

	if rest, ok := strings.CutPrefix(text, "["); ok {
		if levelName, message, ok := strings.Cut(rest, "]"); ok {
			text = strings.TrimSpace(message)
			switch levelName {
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

// portNumber matches the part that differs between two lines about the same problem.
var portNumber = regexp.MustCompile(`:[0-9]+`)

// isRecentRepeat reports whether the same text, ignoring port numbers, was logged within repeatedLineInterval. If not,
// it records that the text is logged now.
func (w *memberlistLogWriter) isRecentRepeat(text string) bool {
	key := portNumber.ReplaceAllString(text, "")
	now := time.Now()

	w.mu.Lock()
	defer w.mu.Unlock()
	if loggedAt, ok := w.lastLogged[key]; ok && now.Sub(loggedAt) < repeatedLineInterval {
		return true
	}

	if len(w.lastLogged) > 256 {
		clear(w.lastLogged)
	}
	w.lastLogged[key] = now
	return false
}
