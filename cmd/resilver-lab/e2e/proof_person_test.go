//go:build proof

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestShutDownWhileCopying: a person shuts mysqld down while its copy is being
// made. The copy waits, and mysqld stays down until the person starts it.
func TestShutDownWhileCopying(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "rehearse.end=wait:"+gate)
	together(t, c)
	breakIt(t, c, n, "row-missing")
	reached(t, gate)
	must(t, n.SQL(t.Context(), "SHUTDOWN"))
	must(t, lab.WaitFor(t.Context(), time.Minute, "mysqld to be down", func(context.Context) (bool, string) {
		return n.PID(lab.Mysqld) == 0, ""
	}))
	notRunning(t, n)
	must(t, os.WriteFile(gate, nil, 0o644))

	waits(t, n, "service")
	notRunning(t, n)
	must(t, n.StartServer(t.Context()))
	healed(t, n, 1)
	before.unchanged(t, n)
	equal(t, c)
}
