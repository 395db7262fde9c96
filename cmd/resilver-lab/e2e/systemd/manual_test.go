//go:build proof

package systemd

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// manual is the text of a page below docs/.
func manual(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile("../../../../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// manualCommands are the code blocks of docs/install.md, with which the tests install resilver.
type manualCommands []string

func readManualCommands(t *testing.T) manualCommands {
	t.Helper()
	var r manualCommands
	for _, block := range regexp.MustCompile("(?ms)^```[a-z]*\n(.*?)^```$").FindAllStringSubmatch(manual(t, "install.md"), -1) {
		r = append(r, block[1])
	}
	return r
}

// block returns the code block that contains a text.
func (r manualCommands) block(t *testing.T, holds string) string {
	t.Helper()
	var found []string
	for _, block := range r {
		if strings.Contains(block, holds) {
			found = append(found, block)
		}
	}
	if len(found) != 1 {
		t.Fatalf("%d blocks of docs/install.md hold %q", len(found), holds)
	}
	return found[0]
}

// unitCommands are the commands in the head of resilver.service.
func unitCommands(t *testing.T) []string {
	t.Helper()
	text, err := os.ReadFile(deploy + "/resilver.service")
	if err != nil {
		t.Fatal(err)
	}
	var commands []string
	for line := range strings.Lines(string(text)) {
		if command, ok := strings.CutPrefix(line, "#   "); ok {
			commands = append(commands, strings.TrimSpace(command))
		}
	}
	if len(commands) == 0 {
		t.Fatal("resilver.service does not say how it is installed")
	}
	return commands
}
