package sandbox

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"sync"
	"time"

	"resilver/watchdog/sys/safefile"
)

const (
	tailBytes       = 16 << 10
	greetingTimeout = time.Second
	maxErrorLines   = 3
)

// ServerError is a private server that did not do what it was started for, with
// what it said itself.
type ServerError struct {
	Role   string // scratch, rehearsal or template
	Action string // boot, run or shut down
	Reason string // its own [ERROR] lines, the first ones, in one line
	Tail   string // the end of its log
	Log    string // the log's path
	Err    error
}

func (f *ServerError) Error() string {
	text := fmt.Sprintf("%s the temporary mysqld (%s): %v", f.Action, f.Role, f.Err)
	if f.Reason != "" {
		text += ": " + f.Reason
	}
	return text + " (log: " + f.Log + ")"
}

func (f *ServerError) Unwrap() error { return f.Err }

// exitError is how an ended server failed.
func (s *Server) exitError(action string) error {
	err := s.exitErr
	if err == nil {
		err = fmt.Errorf("it exited unexpectedly")
	}
	return s.newError(action, err)
}

func (s *Server) newError(action string, err error) error {
	text := s.logTail()
	return &ServerError{Role: s.role, Action: action, Reason: FailureSummary(text), Tail: text, Log: s.work.paths.errorLog(), Err: err}
}

// logTail is the end of what the server wrote so far.
func (s *Server) logTail() string {
	select {
	case <-s.child.Done:
		return s.finalLog
	default:
		return s.readLogTail()
	}
}

// readLogTail is the end of its log, its standard error first.
func (s *Server) readLogTail() string {
	text := s.output.String()
	f, err := s.work.root.Open("mysqld.err")
	if err != nil {
		return text
	}
	return text + safefile.Tail(f, tailBytes)
}

// errorLine is an [ERROR] line of mysqld's log: what follows the time, the
// thread and the label.
var errorLine = regexp.MustCompile(`\[ERROR\] (?:\[(MY-\d+)\] )?(?:\[\w+\] )?(.*)`)

// FailureSummary are the first [ERROR] lines of a log, joined; the last line where
// there is none.
func FailureSummary(text string) string {
	if said := Errors(text); said != "" {
		return said
	}
	text = strings.TrimSpace(text)
	return strings.TrimSpace(text[strings.LastIndex(text, "\n")+1:])
}

// Errors are the first [ERROR] lines of a log, joined.
func Errors(text string) string {
	var out []string
	for _, m := range errorLine.FindAllStringSubmatch(text, -1) {
		if said := strings.TrimSpace(m[2]); said != "Aborting" && len(out) < maxErrorLines {
			out = append(out, strings.TrimSpace(m[1]+" "+said))
		}
	}
	return strings.Join(out, "; ")
}

// LastError is the last [ERROR] line of a log that tells something, empty for none.
func LastError(text string) string {
	for {
		i := strings.LastIndex(text, "[ERROR]")
		if i < 0 {
			return ""
		}
		if said := Errors(text[i:]); said != "" {
			return said
		}
		text = text[:i]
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
	if over := len(t.buf) - tailBytes; over > 0 {
		t.buf = bytes.Clone(t.buf[over:])
	}
	return len(p), nil
}

func (t *tailBuffer) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.buf)
}

// ProbeSocket says that a server takes sessions on the socket: it sends the first
// packet of the protocol, which begins with version 10 after its header.
func ProbeSocket(ctx context.Context, socket string) bool {
	ctx, cancel := context.WithTimeout(ctx, greetingTimeout)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", socket)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	deadline, _ := ctx.Deadline()
	_ = conn.SetReadDeadline(deadline)
	var head [5]byte
	_, err = io.ReadFull(conn, head[:])
	return err == nil && head[4] == 10
}
