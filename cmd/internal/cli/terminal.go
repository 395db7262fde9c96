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

// sanitizingWriter is where commands write: text of somebody else's goes through it as text, and no
// control sequence with it.
type sanitizingWriter struct {
	out      io.Writer
	sanitize func(string) string
}

// sanitizeText shows text on w.
func sanitizeText(w io.Writer) io.Writer { return sanitizingWriter{w, quote.Lines} }

// sanitizeJSON shows JSON on w, which stays as exact as it is.
func sanitizeJSON(w io.Writer) io.Writer { return sanitizingWriter{rawWriter(w), quote.JSON} }

// Write is io.Writer's.
func (t sanitizingWriter) Write(text []byte) (int, error) {
	if _, err := io.WriteString(t.out, t.sanitize(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

// rawWriter is what w writes to, for the program's own control sequences.
func rawWriter(w io.Writer) io.Writer {
	if t, ok := w.(sanitizingWriter); ok {
		return t.out
	}
	return w
}

// redrawLine writes a line in the place of the terminal's last one.
func redrawLine(w io.Writer, line string) {
	_, _ = io.WriteString(rawWriter(w), "\r\x1b[K"+quote.Line(line))
}

// isBrokenPipe says that w is a pipe whose reader has gone, as behind `| head`. Whoever has
// nothing to write would not notice.
func isBrokenPipe(w io.Writer) bool {
	f, ok := rawWriter(w).(*os.File)
	if !ok {
		return false
	}
	end := []unix.PollFd{{Fd: int32(f.Fd())}} //nolint:gosec // descriptors are small
	n, err := unix.Poll(end, 0)
	return err == nil && n == 1 && end[0].Revents&unix.POLLERR != 0
}

// terminalWidth is the number of columns of the terminal that w is, 0 where it
// is none.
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
