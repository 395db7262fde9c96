package cli

import (
	"strings"
	"testing"
)

func TestHelpBeginsWithSwitchoverAndFailover(t *testing.T) {
	stdout, _, _ := runCLI(t.Context(), "--help")
	first, _, _ := strings.Cut(stdout, "\n\n")

	for _, term := range []string{"switchover", "automatic failover"} {
		if !strings.Contains(first, term) {
			t.Errorf("the first paragraph lacks %q:\n%s", term, first)
		}
	}
}

func TestSwitchoverIsAliasOfSwitch(t *testing.T) {
	socket := serve(t, &fakeDaemon{})
	want, _, _ := runCLI(t.Context(), "switch", "db2", "--socket", socket)

	got, stderr, code := runCLI(t.Context(), "switchover", "db2", "--socket", socket)

	if code != 0 || got != want {
		t.Errorf("exit %d, got %q, want %q; stderr: %s", code, got, want, stderr)
	}
}

func TestUnknownCommandGetsSuggestion(t *testing.T) {
	for args, want := range map[string]string{
		"failover":         "switch",
		"failover --force": "switch",
		"failover --help":  "switch",
		"promote db2":      "switch",
		"-o text promote":  "switch",
		"doctr":            "doctor",
	} {
		_, stderr, code := runCLI(t.Context(), strings.Fields(args)...)

		if code != exitUsage || !strings.Contains(stderr, "did you mean `resilver "+want+"`?") {
			t.Errorf("%s: exit %d: %s", args, code, stderr)
		}
	}
}
