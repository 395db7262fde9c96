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

// manager is systemd itself, which reads units and says what it has understood.
const manager = "/lib/systemd/systemd"

// Unit returns the settings of a unit as systemd has read them; a command has its words
// in lines.
func Unit(t *testing.T, unit string) map[string][]string {
	t.Helper()
	if _, err := os.Stat(manager); err != nil {
		t.Fatalf("systemd reads the units of this test: %v", err)
	}
	dir, err := os.MkdirTemp("", "units") // which others may read: systemd tests as no root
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
	cmd := exec.CommandContext(t.Context(), manager, "--test", "--system", "--unit=nasty.service")
	cmd.Env = []string{"SYSTEMD_UNIT_PATH=" + dir + ":", "HOME=" + dir, "XDG_RUNTIME_DIR=" + dir}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	}
	out, err := cmd.CombinedOutput()
	_, of, found := strings.Cut(string(out), "-> Unit nasty.service:\n")
	if !found {
		t.Fatalf("%v\n%s", err, out)
	}
	of, _, _ = strings.Cut(of, "-> Unit ")
	settings, command := map[string][]string{}, ""
	for line := range strings.Lines(of) {
		key, value, _ := strings.Cut(strings.TrimSuffix(strings.TrimLeft(line, "\t"), "\n"), ": ")
		if name, is := strings.CutPrefix(key, "-> "); is {
			command = strings.TrimSuffix(name, ":")
		}
		switch key {
		case "Command Line":
			settings[command] = append(settings[command], strings.Join(words(t, value), "\n"))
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

// words reads a command as systemd shows it, and puts a $ for $$, as a start does.
func words(t *testing.T, line string) (out []string) {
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
		out, line = append(out, word), rest
	}
	return out
}
