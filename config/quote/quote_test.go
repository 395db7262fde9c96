package quote

import (
	"os/exec"
	"path"
	"strings"
	"testing"

	"resilver/config/quote/quotetest"
)

func TestShell(t *testing.T) {
	for _, text := range quotetest.HostileStrings() {
		word := Shell(text)
		out, err := exec.CommandContext(t.Context(), "bash", "-c", "printf %s "+word).Output()
		if err != nil || string(out) != text {
			t.Errorf("%q went out as %s and came back as %q, %v", text, word, out, err)
		}
		if Line(word) != word {
			t.Errorf("%s would not be shown as it is", word)
		}
	}
}

func TestGlob(t *testing.T) {
	for _, text := range quotetest.HostileStrings() {
		if is, err := path.Match(Glob(text), text); err != nil || !is {
			t.Errorf("%q does not match itself: %v", text, err)
		}
	}
}

func TestLine(t *testing.T) {
	for _, text := range quotetest.HostileStrings() {
		if out := Line(text); strings.ContainsAny(out, "\n\r\t\x1b\a\u0085\u009b\u2028\u2029\u202e") || strings.ContainsRune(out, '\uFFFD') {
			t.Errorf("%q went out as %q", text, out)
		}
	}
	if text := "ä ö 日本 \U0001f4a9 -> `x`"; Line(text) != text {
		t.Errorf("%q became %q", text, Line(text))
	}
}
