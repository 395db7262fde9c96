//go:build simulation

package simulation

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

// trace is what has happened in a run, one line for each event.
type trace struct {
	began time.Time
	dir   string // the machine's directory, whose random name is left out
	lines []string
	last  string // the last line without its time
	ended bool
}

// add appends a line, unless it only repeats the last one.
func (t *trace) add(who, format string, args ...any) {
	text := fmt.Sprintf("%-8s %s", who, strings.ReplaceAll(fmt.Sprintf(format, args...), t.dir, ""))
	if text != t.last && !t.ended {
		t.last = text
		t.lines = append(t.lines, fmt.Sprintf("%9.3f %s", machine.Now().Sub(t.began).Seconds(), text))
	}
}

func (t *trace) String() string { return strings.Join(t.lines, "\n") + "\n" }

// lineWriter passes each complete line to a function.
type lineWriter struct {
	partial []byte
	onLine  func(string)
}

func newLineWriter(onLine func(string)) io.Writer { return &lineWriter{onLine: onLine} }

func (w *lineWriter) Write(p []byte) (int, error) {
	w.partial = append(w.partial, p...)
	for {
		line, rest, complete := bytes.Cut(w.partial, []byte("\n"))
		if !complete {
			return len(p), nil
		}
		w.partial = rest
		w.onLine(string(line))
	}
}

// logPrefix is the part of a log line that the trace replaces. It captures the level and the message.
var logPrefix = regexp.MustCompile(`^time=\S+ level=(\w+) msg=(?:"((?:[^"\\]|\\.)*)"|(\S+))`)

// splitLogLine returns the message of a line in resilver's log, and the line as the trace shows it.
func splitLogLine(line string) (message, shown string) {
	match := logPrefix.FindStringSubmatch(line)
	if match == nil {
		return "", line
	}
	message = match[2] + match[3]
	return message, strings.ToLower(match[1]) + ": " + message + line[len(match[0]):]
}

// oneLine returns a statement on one line, shortened.
func oneLine(statement string) string {
	const limit = 170
	line := strings.Join(strings.Fields(statement), " ")
	if len(line) > limit {
		return line[:limit] + "…"
	}
	return line
}

// isChatter reports whether a log line only shows the inner workings of the libraries for Raft and gossip.
func isChatter(message, line string) bool {
	return message == "memberlist" || strings.Contains(line, " from=raft")
}
