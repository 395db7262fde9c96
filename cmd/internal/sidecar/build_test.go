package sidecar

import (
	"slices"
	"strings"
	"testing"

	"resilver/config"
	"resilver/watchdog/state"
)

// TestEachStepHasItsDeadline checks that rebuild.deadlines accepts every step, except those that are never aborted.
func TestEachStepHasItsDeadline(t *testing.T) {
	for _, step := range state.Steps() {
		_, err := config.Load(strings.NewReader("cluster: {name: a, join: ['db1:7373']}\nrebuild: {deadlines: {"+string(step)+": 1h}}\n"), "f")
		unknown := err != nil && strings.Contains(err.Error(), "rebuild.deadlines."+string(step))
		if want := step == state.StepSwap || step == state.StepSettle; unknown != want {
			t.Errorf("%s: refused %t, want %t: %v", step, unknown, want, err)
		}
	}
}

func TestToolDirsUsesAbsolutePathEntriesOrDefaults(t *testing.T) {
	for path, want := range map[string][]string{
		"/nowhere":          {"/nowhere"},
		"/a:/b/c:/usr/bin":  {"/a", "/b/c", "/usr/bin"},
		"here:./there::/a:": {"/a"}, // entries relative to the working directory are ignored
		"":                  {"/usr/bin", "/usr/sbin"},
	} {
		t.Setenv("PATH", path)
		if got := toolDirs(); !slices.Equal(got, want) {
			t.Errorf("PATH %q: %v, want %v", path, got, want)
		}
	}
}
