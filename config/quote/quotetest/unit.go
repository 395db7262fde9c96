package quotetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// systemdBinary can parse units and dump their settings, with --test.
const systemdBinary = "/lib/systemd/systemd"

// ParseUnit has systemd parse the text of a service unit, and returns the values of each setting, by name. The value of
// a command, such as ExecStart, has one argument per line.
func ParseUnit(t *testing.T, unit string) map[string][]string {
	t.Helper()
	if _, err := os.Stat(systemdBinary); err != nil {
		t.Fatalf("systemd reads the units of this test: %v", err)
	}

	dir, err := os.MkdirTemp("", "units") // world-readable, because systemd --test refuses to run as root
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // see above
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "nasty.service"), []byte(unit), 0o644); err != nil { //nolint:gosec // see above
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), systemdBinary, "--test", "--system", "--unit=nasty.service")
	cmd.Env = []string{"SYSTEMD_UNIT_PATH=" + dir + ":", "HOME=" + dir, "XDG_RUNTIME_DIR=" + dir}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	}
	out, err := cmd.CombinedOutput()
	_, dump, found := strings.Cut(string(out), "-> Unit nasty.service:\n")
	if !found {
		t.Fatalf("%v\n%s", err, out)
	}
	dump, _, _ = strings.Cut(dump, "-> Unit ")
	return parseDump(t, dump)
}

// parseDump extracts the settings of one unit from the output of `systemd --test`.
func parseDump(t *testing.T, dump string) map[string][]string {
	t.Helper()
	settings, command := map[string][]string{}, ""
	for line := range strings.Lines(dump) {
		key, value, _ := strings.Cut(strings.TrimSuffix(strings.TrimLeft(line, "\t"), "\n"), ": ")
		if name, ok := strings.CutPrefix(key, "-> "); ok {
			command = strings.TrimSuffix(name, ":")
		}
		switch key {
		case "Command Line":
			settings[command] = append(settings[command], strings.Join(splitCommand(t, value), "\n"))
		case "RequiresMountsFor":
			settings[key] = append(settings[key], strings.TrimSuffix(value, " (origin-file)"))
		case "ConditionPathExists":
			settings[key] = append(settings[key], strings.TrimSuffix(value, " untested"))
		default:
			settings[key] = append(settings[key], value)
		}
	}
	return settings
}

// splitCommand parses a command line from systemd's dump. It replaces $$ with $, as systemd does when it starts the
// command.
func splitCommand(t *testing.T, line string) (out []string) {
	t.Helper()
	for line != "" {
		word, rest, _ := strings.Cut(line, " ")
		if strings.HasPrefix(line, `"`) {
			end := 1
			for ; line[end] != '"'; end++ {
				if line[end] == '\\' {
					end++
				}
			}
			word, rest = line[:end+1], strings.TrimPrefix(line[end+1:], " ")
			plain, err := strconv.Unquote(strings.NewReplacer(`\\`, `\\`, `\$`, "$", "\\`", "`").Replace(word))
			if err != nil {
				t.Fatalf("%s: %v", word, err)
			}
			word = plain
		}

		if len(out) > 0 {
			word = strings.ReplaceAll(word, "$$", "$")
		}
		out = append(out, word)
		line = rest
	}
	return out
}
