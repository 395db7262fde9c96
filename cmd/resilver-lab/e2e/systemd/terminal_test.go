//go:build proof

package systemd

import (
	"bufio"
	"context"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// terminal is a command that the operator runs on a machine over SSH, with a terminal.
type terminal struct {
	site   *site
	title  string
	began  time.Time
	cmd    *exec.Cmd
	keys   io.Writer
	screen *bufio.Reader
	shown  strings.Builder
}

const ctrlC = "\x03"

// openTerminal starts a line of shell as the user admin.
func (s *site) openTerminal(m *machine, line string) *terminal {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Minute)
	s.t.Cleanup(cancel)

	// TERM=dumb keeps colors and redrawn lines out of the output.
	cmd := exec.CommandContext(ctx, filepath.Join(s.bin, "ssh"), "-tt", s.net.Address(m.name), "export TERM=dumb; "+line) //nolint:gosec // the test's own wrapper
	keys, err := cmd.StdinPipe()
	s.must(err)
	screen, err := cmd.StdoutPipe()
	s.must(err)
	cmd.Stderr = cmd.Stdout
	s.must(cmd.Start())
	return &terminal{site: s, title: m.name + "$ " + line, began: time.Now(), cmd: cmd, keys: keys, screen: bufio.NewReader(screen)}
}

// output returns what the terminal has shown so far.
func (term *terminal) output() string { return strings.ReplaceAll(term.shown.String(), "\r", "") }

// await reads until the command has printed text.
func (term *terminal) await(text string) {
	term.site.t.Helper()
	for !strings.HasSuffix(term.shown.String(), text) {
		b, err := term.screen.ReadByte()
		if err != nil {
			term.site.t.Fatalf("%s\nended before it printed %q: %v\n%s", term.title, text, term.cmd.Wait(), term.output())
		}
		term.shown.WriteByte(b)
	}
}

func (term *terminal) press(keys string) {
	term.site.t.Helper()
	_, err := io.WriteString(term.keys, keys)
	term.site.must(err)
}

// finish waits for the command, which must succeed, and returns its output.
func (term *terminal) finish() string {
	term.site.t.Helper()
	_, _ = io.Copy(&term.shown, term.screen) // Wait reports any failure
	err := term.cmd.Wait()
	term.site.t.Logf("%s (%.0f s)\n%s", term.title, time.Since(term.began).Seconds(), term.output())
	term.site.must(err)
	return term.output()
}

// enter runs a line of shell in a terminal, and requires success and every text of want in its output.
func (s *site) enter(m *machine, line string, want ...string) string {
	s.t.Helper()
	out := s.openTerminal(m, line).finish()
	for _, text := range want {
		if !strings.Contains(out, text) {
			s.t.Errorf("%s: the output of %q lacks %q", m.name, line, text)
		}
	}
	return out
}
