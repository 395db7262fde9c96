package tool

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"sync"
)

const (
	maxLine    = 600 // of a line, in bytes
	maxTail    = 20  // lines kept of the end
	maxReasons = 3   // lines in an error
)

// stderrBuffer keep what matters of a program's standard error: its last lines,
// and those that complain. The tools write a line for every file.
type stderrBuffer struct {
	mu           sync.Mutex
	part         []byte   // of a line whose end has not come
	tail         []string // the last lines
	complain     []string // the last ones that complain
	tooManyFiles bool     // a line said that the open file limit was reached
}

// tooManyFilesHint comes before the tool's own words, which end with what looks like a corrupt file.
const tooManyFilesHint = "too many open files: the tool needs one for each InnoDB table and partition; " +
	"raise the sidecar's hard limit on every node (LimitNOFILE under systemd)"

// noise are lines about one file, whose name may say anything.
var noise = regexp.MustCompile(`Streaming |Copying |Compressing |Decompressing |Moving |\.\.\.done|DONE:|>> log scanned|\[Note\]`)

// farewell are the lines with which a tool ends, whatever the reason.
var farewell = regexp.MustCompile(`(?i)starting shutdown|shutdown completed|buffer pool dump`)

var complaint = regexp.MustCompile(`(?i)\b(errors?|fatal|failed|fails|cannot|can't|denied|missing|refused|invalid|corrupt\w*|errno|errcode|unable|only able|try increasing|too small|overwritten|aborted|exceeded)\b`)

// linePrefix is the thread and the time that the tools write before a line.
var linePrefix = regexp.MustCompile(`^\[\d+\] \d{4}-\d\d-\d\d \d\d:\d\d:\d\d |^\d{4}-\d\d-\d\d[T ]+[\d:.+-]+Z? \d+ |^[\d-]+T[\d:.]+(?:[+-][\d:]+|Z) `)

// fullDisk is how InnoDB says that there is no room, where it gives the system's
// number alone.
var fullDisk = regexp.MustCompile(`(?i)\b(?:error|errno):? 28\b`)

func (l *stderrBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for rest := p; len(rest) > 0; {
		line, after, ended := bytes.Cut(rest, []byte("\n"))
		if room := maxLine - len(l.part); room > 0 {
			l.part = append(l.part, line[:min(len(line), room)]...)
		}
		if ended {
			l.line(string(l.part))
			l.part = l.part[:0]
		}
		rest = after
	}
	return len(p), nil
}

func (l *stderrBuffer) line(text string) {
	text = strings.TrimSpace(linePrefix.ReplaceAllString(strings.ToValidUTF8(text, "?"), ""))
	if text == "" {
		return
	}
	text = fullDisk.ReplaceAllString(text, "$0 (no space left on device)")
	l.tail = keep(l.tail, text, maxTail)
	if complaint.MatchString(text) && !noise.MatchString(text) {
		l.complain = keep(l.complain, text, maxReasons)
		l.tooManyFiles = l.tooManyFiles || strings.Contains(text, "Too many open files")
	}
}

func keep(lines []string, text string, most int) []string {
	if lines = append(lines, text); len(lines) > most {
		lines = lines[len(lines)-most:]
	}
	return lines
}

// last is the last line that is not empty.
func (l *stderrBuffer) last() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.part) > 0 {
		return strings.TrimSpace(string(l.part))
	}
	if len(l.tail) == 0 {
		return ""
	}
	return l.tail[len(l.tail)-1]
}

// reason is why the program failed, in its own words and one line.
func (l *stderrBuffer) reason() string {
	l.mu.Lock()
	complaints := strings.Join(l.complain, "; ")
	if l.tooManyFiles {
		complaints = tooManyFilesHint + ": " + complaints
	}
	l.mu.Unlock()
	if complaints != "" {
		return complaints
	}
	if last := l.last(); !farewell.MatchString(last) {
		return last
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range slices.Backward(l.tail) {
		if !farewell.MatchString(line) && !noise.MatchString(line) {
			return line
		}
	}
	return ""
}

// text is the end of what the program said.
func (l *stderrBuffer) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(append(append([]string{}, l.tail...), string(l.part)), "\n")
}
