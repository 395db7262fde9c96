//go:build proof

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestForeignManager: mysqld is not run by `resilver supervise` but by a
// manager of its own, driven by commands: start-stop-daemon, which every
// Debian has. Its start fails where mysqld runs, as that of many managers does.
func TestForeignManager(t *testing.T) {
	t.Parallel()
	c := up(t, nil)
	n := c.Node(2)
	start, stop, status := useForeignManager(t, c, n)

	// Who stops mysqld, such a manager does not tell: it stays down.
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "rehearse.end=wait:"+gate)
	together(t, c)
	breakIt(t, c, n, "row-missing")
	reached(t, gate)
	command(t, stop)
	must(t, os.WriteFile(gate, nil, 0o644))
	waits(t, n, "safety check serv")
	quiet(t, c, 1, 3*brokenFor)
	if err := exec.Command(status[0], status[1:]...).Run(); err == nil {
		t.Error("mysqld was started, and a person had stopped it")
	}
	command(t, start)
	r := healed(t, n, 1)
	before.unchanged(t, n)
	quarantined(t, n, before, r.ID)
	equal(t, c)

	// Its start fails where mysqld runs.
	taken := toBePromoted(t, n)
	promotedClosed(t, c, n)
	taken.leftAlone(t, 2)
}

// useForeignManager restarts a node under start-stop-daemon, and returns the commands of that manager.
func useForeignManager(t *testing.T, c *lab.Cluster, n *lab.Node) (start, stop, status []string) {
	t.Helper()
	daemon, err := exec.LookPath("start-stop-daemon")
	must(t, err)
	argv, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", n.PID(lab.Mysqld)))
	must(t, err)
	var words []string
	for _, w := range bytes.Split(bytes.TrimRight(argv, "\x00"), []byte{0}) {
		words = append(words, string(w))
	}
	pidFile := filepath.Join(filepath.Dir(n.Socket), "manager.pid")
	start = append([]string{daemon, "--start", "--background", "--make-pidfile", "--pidfile", pidFile, "--startas", words[0], "--"}, words[1:]...)
	stop = []string{daemon, "--stop", "--oknodo", "--remove-pidfile", "--retry", "TERM/60/KILL/10", "--pidfile", pidFile}
	status = []string{daemon, "--status", "--pidfile", pidFile}

	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	must(t, n.OnHost(exec.CommandContext(t.Context(), start[0], start[1:]...).Run))
	t.Cleanup(func() { command(t, stop) })
	set := map[string]string{"mysql.service.kind": "command"}
	for name, words := range map[string][]string{"start": start, "stop": stop, "status": status} {
		text, err := json.Marshal(words)
		must(t, err)
		set["mysql.service."+name] = string(text)
	}
	must(t, n.Set(set))
	must(t, lab.WaitFor(t.Context(), time.Minute, "mysqld to answer", func(ctx context.Context) (bool, string) {
		_, err := n.Value(ctx, "SELECT 1")
		return err == nil, fmt.Sprint(err)
	}))
	must(t, n.StartSidecar())
	together(t, c)
	return start, stop, status
}

// command runs a command of the manager to its end.
func command(t *testing.T, argv []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 2*time.Minute)
	defer cancel()
	if out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", argv, err, out)
	}
}
