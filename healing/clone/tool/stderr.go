package tool

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"sync"
)

const (
	maxLineBytes  = 600 // of a line, in bytes
	maxTailLines  = 20  // lines kept of the end
	maxErrorLines = 3   // lines in an error
)

// stderrBuffer keep what matters of a program's standard error: its last lines,
// and those that complain. The tools write a line for every file.
type stderrBuffer struct {
	mu           sync.Mutex
	partialLine  []byte   // of a line whose end has not come
	tail         []string // the last lines
	errorLines   []string // the last ones that complain
	tooManyFiles bool     // a line said that the open file limit was reached
}

// tooManyFilesHint comes before the tool's own words, which end with what looks like a corrupt file.
const tooManyFilesHint = "too many open files: the tool needs one for each InnoDB table and partition; " +
	"raise the sidecar's hard limit on every node (LimitNOFILE under systemd)"

// progressPattern are lines about one file, whose name may say anything.
var progressPattern = regexp.MustCompile(`Streaming |Copying |Compressing |Decompressing |Moving |\.\.\.done|DONE:|>> log scanned|\[Note\]`)

// shutdownPattern are the lines with which a tool ends, whatever the reason.
var shutdownPattern = regexp.MustCompile(`(?i)starting shutdown|shutdown completed|buffer pool dump`)

var errorPattern = regexp.MustCompile(`(?i)\b(errors?|fatal|failed|fails|cannot|can't|denied|missing|refused|invalid|corrupt\w*|errno|errcode|unable|only able|try increasing|too small|overwritten|aborted|exceeded)\b`)

// linePrefix is the thread and the time that the tools write before a line.
var linePrefix = regexp.MustCompile(`^\[\d+\] \d{4}-\d\d-\d\d \d\d:\d\d:\d\d |^\d{4}-\d\d-\d\d[T ]+[\d:.+-]+Z? \d+ |^[\d-]+T[\d:.]+(?:[+-][\d:]+|Z) `)

// diskFullPattern is how InnoDB says that there is no room, where it gives the system's
// number alone.
var diskFullPattern = regexp.MustCompile(`(?i)\b(?:error|errno):? 28\b`)

func (l *stderrBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for rest := p; len(rest) > 0; {
		line, after, ended := bytes.Cut(rest, []byte("\n"))
		if room := maxLineBytes - len(l.partialLine); room > 0 {
			l.partialLine = append(l.partialLine, line[:min(len(line), room)]...)
		}
		if ended {
			l.addLine(string(l.partialLine))
			l.partialLine = l.partialLine[:0]
		}
		rest = after
	}
	return len(p), nil
}

func (l *stderrBuffer) addLine(text string) {
	text = strings.TrimSpace(linePrefix.ReplaceAllString(strings.ToValidUTF8(text, "?"), ""))
	if text == "" {
		return
	}
	text = diskFullPattern.ReplaceAllString(text, "$0 (no space left on device)")
	l.tail = appendBounded(l.tail, text, maxTailLines)
	if errorPattern.MatchString(text) && !progressPattern.MatchString(text) {
		l.errorLines = appendBounded(l.errorLines, text, maxErrorLines)
		l.tooManyFiles = l.tooManyFiles || strings.Contains(text, "Too many open files")
	}
}

func appendBounded(lines []string, text string, most int) []string {
	if lines = append(lines, text); len(lines) > most {
		lines = lines[len(lines)-most:]
	}
	return lines
}

// lastLine is the last line that is not empty.
func (l *stderrBuffer) lastLine() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.partialLine) > 0 {
		return strings.TrimSpace(string(l.partialLine))
	}
	if len(l.tail) == 0 {
		return ""
	}
	return l.tail[len(l.tail)-1]
}

// failureReason is why the program failed, in its own words and one line.
func (l *stderrBuffer) failureReason() string {
	l.mu.Lock()
	complaints := strings.Join(l.errorLines, "; ")
	if l.tooManyFiles {
		complaints = tooManyFilesHint + ": " + complaints
	}
	l.mu.Unlock()
	if complaints != "" {
		return complaints
	}
	if last := l.lastLine(); !shutdownPattern.MatchString(last) {
		return last
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range slices.Backward(l.tail) {
		if !shutdownPattern.MatchString(line) && !progressPattern.MatchString(line) {
			return line
		}
	}
	return ""
}

// tailText is the end of what the program said.
func (l *stderrBuffer) tailText() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(append(append([]string{}, l.tail...), string(l.partialLine)), "\n")
}
