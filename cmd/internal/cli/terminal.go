package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"resilver/config/quote"
	"resilver/watchdog/admin"
)

// sanitizingWriter filters the output of all commands, so that untrusted text cannot send control sequences to the
// terminal.
type sanitizingWriter struct {
	out      io.Writer
	sanitize func(string) string
}

// sanitizeText returns a writer that replaces control characters, except line breaks, before it writes to w.
func sanitizeText(w io.Writer) io.Writer { return sanitizingWriter{w, quote.Lines} }

// sanitizeJSON returns a writer that replaces the control characters in JSON text with escape sequences. That protects
// the terminal, and does not change the values that the JSON encodes.
func sanitizeJSON(w io.Writer) io.Writer { return sanitizingWriter{rawWriter(w), quote.JSON} }

// Write implements io.Writer.
func (t sanitizingWriter) Write(text []byte) (int, error) {
	if _, err := io.WriteString(t.out, t.sanitize(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

// rawWriter returns the writer behind a sanitizingWriter, for resilver's own control sequences. Any other writer is
// returned unchanged.
func rawWriter(w io.Writer) io.Writer {
	if t, ok := w.(sanitizingWriter); ok {
		return t.out
	}
	return w
}

// redrawLine overwrites the terminal's current line.
func redrawLine(w io.Writer, line string) {
	_, _ = io.WriteString(rawWriter(w), "\r\x1b[K"+quote.Line(line))
}

// isBrokenPipe reports whether w is a pipe whose reader has exited, as after `| head`. A command that has nothing to
// write would not notice that otherwise.
func isBrokenPipe(w io.Writer) bool {
	f, ok := rawWriter(w).(*os.File)
	if !ok {
		return false
	}

	fds := []unix.PollFd{{Fd: int32(f.Fd())}} //nolint:gosec // descriptors are small
	n, err := unix.Poll(fds, 0)
	return err == nil && n == 1 && fds[0].Revents&unix.POLLERR != 0
}

// terminalWidth returns the number of columns if w is a terminal, and 0 otherwise. It assumes 80 if the width is
// unknown or below 20.
func terminalWidth(w io.Writer) int {
	f, ok := rawWriter(w).(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return 0
	}

	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil || width < 20 {
		return 80
	}
	return width
}

// printJSON prints a value as indented JSON.
func (a *app) printJSON(value any) error {
	a.jsonPrinted = true
	enc := json.NewEncoder(sanitizeJSON(a.Stdout))
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(admin.OperatorJSON(value)); err != nil {
		return fmt.Errorf("print the result: %w", err)
	}
	return nil
}
