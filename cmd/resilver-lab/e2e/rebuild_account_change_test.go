//go:build proof

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// TestReplicationAccountChangedDuringClone checks that the rebuild is cancelled before it touches anything, and that
// the next one attaches with the new account. A rebuild is also cancelled if the source locks that account out during
// the clone.
func TestReplicationAccountChangedDuringClone(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	primary, n := c.Node(1), c.Node(2)
	must(t, primary.ExecSQL(t.Context(), "CREATE USER repl2@'%' IDENTIFIED BY 'in-no-error'", "GRANT REPLICATION SLAVE ON *.* TO repl2@'%'"))
	must(t, n.WaitReplicating(t.Context(), time.Minute))

	left := capturePreRebuildState(t, n)
	gate := breakAndAwaitClone(t, c, n)
	must(t, n.ExecSQL(t.Context(), "STOP REPLICA", "CHANGE REPLICATION SOURCE TO SOURCE_USER='repl2', SOURCE_PASSWORD='in-no-error'", "START REPLICA"))
	must(t, os.WriteFile(gate, nil, 0o644))
	left.requireUntouched(t, awaitRebuildEnd(t, n, 1, 3*time.Minute), `replication was reconfigured: user changed from "repl" to "repl2", password changed`)
	requireExitCode(t, n, 0, "resume")
	awaitHealed(t, n, 2)
	if status, err := n.ReplicaStatus(t.Context()); err != nil || status["Source_User"] != "repl2" {
		t.Errorf("it replicates as %s, want repl2: %v", status["Source_User"], err)
	}

	left = capturePreRebuildState(t, n)
	gate = breakAndAwaitClone(t, c, n)
	must(t, primary.ExecSQL(t.Context(), "ALTER USER repl2@'%' ACCOUNT LOCK"))
	must(t, os.WriteFile(gate, nil, 0o644))
	left.requireUntouched(t, awaitWaitingClone(t, n, ""), "safety check source-account: ")
}

// breakAndAwaitClone breaks a replica, and returns once its clone is complete. Creating the returned file lets the
// rebuild continue.
func breakAndAwaitClone(t *testing.T, c *lab.Cluster, n *lab.Node) string {
	t.Helper()
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stage.end=wait:"+gate)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	requireExitCode(t, n, 0, "pause", "--reason", "no other rebuild yet") // which stop does not mind
	return gate
}

// preRebuildState describes a node before a rebuild that will be cancelled.
type preRebuildState struct {
	node *lab.Node
	pid  int
	data uint64
}

func capturePreRebuildState(t *testing.T, n *lab.Node) preRebuildState {
	t.Helper()
	return preRebuildState{n, n.PID(lab.Mysqld), dataIdentity(t, n)}
}

// requireUntouched checks that the rebuild ended for the given reason, and left the same process running on the same
// data, without a marker.
func (l preRebuildState) requireUntouched(t *testing.T, r model.Record, why string) {
	t.Helper()
	t.Logf("%s: %s: %s", l.node.Name, r.Outcome, r.Error)
	if r.Outcome != model.Cancelled || !strings.Contains(r.Error, why) || strings.Contains(r.Error, "in-no-error") {
		t.Errorf("outcome %s, want cancelled for %q: %s", r.Outcome, why, r.Error)
	}
	if r.OutageSeconds != nil {
		t.Errorf("it was away for %v s", *r.OutageSeconds)
	}
	if now := l.node.PID(lab.Mysqld); now != l.pid {
		t.Errorf("mysqld is process %d, it was %d: it was ended", now, l.pid)
	}
	if dataIdentity(t, l.node) != l.data {
		t.Error("the datadir was replaced")
	}
}
