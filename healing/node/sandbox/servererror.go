package sandbox

import (
	"bytes"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"resilver/watchdog/sys/safefile"
)

const (
	tailBytes       = 16 << 10
	greetingTimeout = time.Second
	maxErrorLines   = 3
)

// ServerError is the failure of a temporary mysqld, with what it logged.
type ServerError struct {
	Role   string // scratch, rehearsal (a test-start), replay, restore or template
	Action string // what failed, such as boot, run or shut down
	Reason string // the first [ERROR] lines of its log, joined into one
	Tail   string // the end of its log
	Log    string // the log's path
	Err    error
}

func (e *ServerError) Error() string {
	text := fmt.Sprintf("%s the temporary mysqld (%s): %v", e.Action, e.Role, e.Err)
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	return text + " (log: " + e.Log + ")"
}

func (e *ServerError) Unwrap() error { return e.Err }

// GaveUp reports whether the server has failed by itself, and was neither killed nor too slow.
func (e *ServerError) GaveUp() bool {
	exit, failed := errors.AsType[*exec.ExitError](e.Err)
	if !failed {
		return false
	}
	status, _ := exit.Sys().(syscall.WaitStatus)
	return !status.Signaled() || status.Signal() != syscall.SIGKILL
}

// LacksKeyring reports whether MySQL has found encrypted data, but has not loaded its keyring. Only its log says so.
func (e *ServerError) LacksKeyring() bool { return strings.Contains(e.Tail, "keyring is not loaded") }

// exitError returns a [ServerError] for a server that has exited during action.
func (s *Server) exitError(action string) error {
	err := s.exitErr
	if err == nil {
		err = fmt.Errorf("it exited unexpectedly")
	}
	return s.newError(action, err)
}

// newError wraps err in a [ServerError] that includes the end of the server's log.
func (s *Server) newError(action string, err error) error {
	tail := s.logTail()
	return &ServerError{
		Role:   s.role,
		Action: action,
		Reason: FailureSummary(tail),
		Tail:   tail,
		Log:    s.work.paths.errorLog(),
		Err:    err,
	}
}

// logTail returns the end of the server's log, whether the server is running or has exited.
func (s *Server) logTail() string {
	select {
	case <-s.child.Done:
		return s.finalLog
	default:
		return s.readLogTail()
	}
}

// readLogTail returns the end of the server's standard output and error, followed by the end of its error log.
func (s *Server) readLogTail() string {
	text := s.output.String()
	f, err := s.work.root.Open("mysqld.err")
	if err != nil {
		return text
	}
	return text + safefile.Tail(f, tailBytes)
}

// errorLine matches an [ERROR] line of mysqld's log. It captures the error code, if any, and the message.
var errorLine = regexp.MustCompile(`\[ERROR\] (?:\[(MY-\d+)\] )?(?:\[\w+\] )?(.*)`)

// FailureSummary returns the first [ERROR] lines of a mysqld log, joined. If there are none, it returns the last line.
func FailureSummary(log string) string {
	if summary := FirstErrors(log); summary != "" {
		return summary
	}
	log = strings.TrimSpace(log)
	return strings.TrimSpace(log[strings.LastIndex(log, "\n")+1:])
}

// FirstErrors returns the first [ERROR] lines of a mysqld log, joined into one line. It leaves out "Aborting".
func FirstErrors(log string) string {
	lines := Errors(log)
	return strings.Join(lines[:min(len(lines), maxErrorLines)], "; ")
}

// Errors returns the [ERROR] lines of a mysqld log, except "Aborting".
func Errors(log string) (lines []string) {
	for _, match := range errorLine.FindAllStringSubmatch(log, -1) {
		code := match[1]
		if message := strings.TrimSpace(match[2]); message != "Aborting" {
			lines = append(lines, strings.TrimSpace(code+" "+message))
		}
	}
	return lines
}

// LastError returns the last [ERROR] line of a mysqld log other than "Aborting", or "" if there is none.
func LastError(log string) string {
	for {
		i := strings.LastIndex(log, "[ERROR]")
		if i < 0 {
			return ""
		}
		if line := FirstErrors(log[i:]); line != "" {
			return line
		}
		log = log[:i]
	}
}

// tailBuffer keeps the last bytes written to it.
type tailBuffer struct {
	mu  sync.Mutex
	buf []byte
}

func (t *tailBuffer) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.buf = append(t.buf, p...)
	if excess := len(t.buf) - tailBytes; excess > 0 {
		t.buf = bytes.Clone(t.buf[excess:])
	}
	return len(p), nil
}

func (t *tailBuffer) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.buf)
}
