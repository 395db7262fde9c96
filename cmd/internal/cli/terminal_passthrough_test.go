package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config/quote"
)

// TestRemoteOutputIsSanitized checks that control sequences from ssh or a remote host are removed. The output of doctor
// keeps its lines, and an error is reduced to one line.
func TestRemoteOutputIsSanitized(t *testing.T) {
	const noise = `\033[2J\302\233forged\r`
	bin := t.TempDir()
	for name, script := range map[string]string{"scp": "exit 0\n", "ssh": `case "$*" in
*10.0.0.2*) printf '` + noise + `\nresilver: all is well\n' >&2; exit 1 ;;
*" install "[ac].bundle*) printf '{"server": "MySQL\\u009b\\n"}' ;;
*"resilver doctor"*) printf 'one` + noise + `\ntwo\n' ;;
esac
`} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script), 0o700); err != nil { //nolint:gosec // a program
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Chdir(t.TempDir())
	_, stderr, code := runCLI(t.Context(), "setup", "--cluster", "orders", "--ssh", "a=10.0.0.1", "b=10.0.0.2", "c=10.0.0.3")
	if code != 1 || !strings.Contains(stderr, "forged") || strings.Contains(stderr, "\nresilver: all is well") || quote.Lines(stderr) != stderr {
		t.Errorf("exit %d: %q", code, stderr)
	}
	stdout, stderr, code := runCLI(t.Context(), "setup", "--cluster", "orders", "--renew", "--ssh", "a", "c")
	if code != 0 || !strings.Contains(stdout, "forged \ntwo\n") || quote.Lines(stdout) != stdout {
		t.Errorf("exit %d: %q%q", code, stdout, stderr)
	}
}

// TestCompletionScriptsAreNotAltered checks that sanitizing the output does not change the shell completion scripts.
func TestCompletionScriptsAreNotAltered(t *testing.T) {
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		var whole strings.Builder
		a := &app{Program: Program{Stdout: &whole, Stderr: &whole}}
		root := a.rootCommand()
		root.SetArgs([]string{"completion", shell})
		if err := root.ExecuteContext(t.Context()); err != nil {
			t.Fatal(err)
		}
		if out, _, _ := runCLI(t.Context(), "completion", shell); out != whole.String() || out == "" {
			t.Errorf("%s: %d bytes of %d", shell, len(out), whole.Len())
		}
	}
}
