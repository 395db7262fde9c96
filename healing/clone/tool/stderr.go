package tool

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"sync"
)

const (
	maxLineBytes  = 600 // longer lines are truncated
	maxTailLines  = 20
	maxErrorLines = 3
)

// stderrBuffer keeps the last lines and the last error messages of a tool's standard error. The whole output would be
// too long, because the tools write a line for every file.
type stderrBuffer struct {
	mu           sync.Mutex
	partialLine  []byte   // the text after the last newline
	tail         []string // the last lines
	errorLines   []string // the last lines that report an error
	firstError   string   // the first line of level ERROR, which names the cause of InnoDB's later ones
	tooManyFiles bool     // a line reported that the open file limit was reached
}

// tooManyFilesHint precedes the tool's own messages, the last of which wrongly suggests a corrupt file.
const tooManyFilesHint = "too many open files: the tool needs one for each InnoDB table and partition; " +
	"raise the sidecar's hard limit on every node (LimitNOFILE under systemd)"

// progressPattern matches routine progress lines. They may contain file names that look like errors.
var progressPattern = regexp.MustCompile(`Streaming |Copying |Compressing |Decompressing |Moving |\.\.\.done|DONE:|>> log scanned|\[Note\]`)

// shutdownPattern matches the lines that a tool prints when it exits, whatever the reason.
var shutdownPattern = regexp.MustCompile(`(?i)starting shutdown|shutdown completed|buffer pool dump`)

var errorPattern = regexp.MustCompile(`(?i)\b(errors?|fatal|failed|fails|cannot|can't|denied|missing|refused|invalid|corrupt\w*|errno|errcode|unable|only able|try increasing|too small|overwritten|aborted|exceeded)\b`)

// linePrefix matches the thread number and timestamp at the start of a line.
var linePrefix = regexp.MustCompile(`^\[\d+\] \d{4}-\d\d-\d\d \d\d:\d\d:\d\d |^\d{4}-\d\d-\d\d[T ]+[\d:.+-]+Z? \d+ |^[\d-]+T[\d:.]+(?:[+-][\d:]+|Z) `)

// diskFullPattern matches InnoDB's messages that report a full disk only by its errno.
var diskFullPattern = regexp.MustCompile(`(?i)\b(?:error|errno):? 28\b`)

// Write splits a program's output into lines, and stores each complete one with addLine. It truncates a line to
// maxLineBytes.
func (b *stderrBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	for rest := p; len(rest) > 0; {
		line, after, isComplete := bytes.Cut(rest, []byte("\n"))
		if room := maxLineBytes - len(b.partialLine); room > 0 {
			b.partialLine = append(b.partialLine, line[:min(len(line), room)]...)
		}
		if isComplete {
			b.addLine(string(b.partialLine))
			b.partialLine = b.partialLine[:0]
		}
		rest = after
	}
	return len(p), nil
}

// addLine adds a complete line of the tool's output, without its timestamp, to b.tail, the most recent lines. It also
// adds an error message to b.errorLines. The caller holds b.mu.
func (b *stderrBuffer) addLine(text string) {
	text = strings.TrimSpace(linePrefix.ReplaceAllString(strings.ToValidUTF8(text, "?"), ""))
	if text == "" {
		return
	}
	text = diskFullPattern.ReplaceAllString(text, "$0 (no space left on device)")

	b.tail = appendBounded(b.tail, text, maxTailLines)
	if errorPattern.MatchString(text) && !progressPattern.MatchString(text) {
		b.errorLines = appendBounded(b.errorLines, text, maxErrorLines)
		if b.firstError == "" && strings.HasPrefix(text, "[ERROR]") {
			b.firstError = text
		}
		b.tooManyFiles = b.tooManyFiles || strings.Contains(text, "Too many open files")
	}
}

// appendBounded appends a line, and drops the oldest lines beyond limit.
func appendBounded(lines []string, line string, limit int) []string {
	lines = append(lines, line)
	if len(lines) > limit {
		lines = lines[len(lines)-limit:]
	}
	return lines
}

// lastLine returns the last non-empty line, even if it has no newline yet.
func (b *stderrBuffer) lastLine() string {
	b.mu.Lock()
	defer b.mu.Unlock()

	if len(b.partialLine) > 0 {
		return strings.TrimSpace(string(b.partialLine))
	}
	if len(b.tail) == 0 {
		return ""
	}
	return b.tail[len(b.tail)-1]
}

// failureReason returns the tool's error messages as one line. If there are none, it returns the last line before the
// tool's shutdown messages.
func (b *stderrBuffer) failureReason() string {
	b.mu.Lock()
	messages := strings.Join(b.errorLines, "; ")
	if b.firstError != "" && !slices.Contains(b.errorLines, b.firstError) {
		messages = b.firstError + "; " + messages
	}
	if b.tooManyFiles {
		messages = tooManyFilesHint + ": " + messages
	}
	b.mu.Unlock()
	if messages != "" {
		return messages
	}

	if last := b.lastLine(); !shutdownPattern.MatchString(last) {
		return last
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	for _, line := range slices.Backward(b.tail) {
		if !shutdownPattern.MatchString(line) && !progressPattern.MatchString(line) {
			return line
		}
	}
	return ""
}

// tailText returns the last lines of the output.
func (b *stderrBuffer) tailText() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(append(slices.Clone(b.tail), string(b.partialLine)), "\n")
}
