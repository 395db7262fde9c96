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

// manualBlocks returns the code blocks between a heading of a page and the next heading, each as its lines.
func manualBlocks(t *testing.T, page, heading string) (blocks [][]string) {
	t.Helper()
	_, section, _ := strings.Cut(manual(t, page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	for _, block := range codeBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, strings.Split(strings.TrimSpace(block[1]), "\n"))
	}
	if len(blocks) == 0 {
		t.Fatalf("docs/%s has no code under %q", page, heading)
	}
	return blocks
}

// manualCommand returns the first command in a paragraph or list item of a page that starts with prefix.
func manualCommand(t *testing.T, page, prefix string) string {
	t.Helper()
	match := regexp.MustCompile("(?m)^" + regexp.QuoteMeta(prefix) + ".*?`(sudo [^`]+)`").FindStringSubmatch(manual(t, page))
	if match == nil {
		t.Fatalf("docs/%s has no command after %q", page, prefix)
	}
	return match[1]
}

var codeBlock = regexp.MustCompile("(?ms)^ *```[a-z]*\n(.*?)^ *```$")

// manualCommands are the code blocks of docs/install-manual.md, with which the tests install resilver.
type manualCommands []string

func readManualCommands(t *testing.T) manualCommands {
	t.Helper()
	var r manualCommands
	for _, block := range codeBlock.FindAllStringSubmatch(manual(t, "install-manual.md"), -1) {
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
		t.Fatalf("%d blocks of docs/install-manual.md hold %q", len(found), holds)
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
