package sandbox

import (
	"context"
	"os/exec"
	"testing"
)

func TestKilledOrSlowServerHasNotGivenUp(t *testing.T) {
	for script, want := range map[string]bool{"exit 1": true, "kill -SEGV $$": true, "kill -KILL $$": false} {
		err := &ServerError{Err: exec.CommandContext(t.Context(), "sh", "-c", "ulimit -c 0; "+script).Run()}
		if got := err.GaveUp(); got != want {
			t.Errorf("%s: got %t", script, got)
		}
	}
	if (&ServerError{Err: context.DeadlineExceeded}).GaveUp() {
		t.Error("a server that was too slow has given up")
	}
}
