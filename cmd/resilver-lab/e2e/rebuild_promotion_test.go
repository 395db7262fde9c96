//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const sidecarProgram = lab.Sidecar

// TestPromotedDuringCloneIsLeftAlone promotes one broken replica manually while its data is transferred, and another
// when its clone has just arrived.
func TestPromotedDuringCloneIsLeftAlone(t *testing.T) { onEngines(t, promotedDuringClone) }

func promotedDuringClone(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"donor.max_rate": "12MiB", "policy.systemic_window": "3s"}) // db3 diverges after db2
	db2, db3 := c.Node(2), c.Node(3)
	taken := capturePrePromotionState(t, db2)
	injectFault(t, c, db2, "row-missing")
	awaitStep(t, db2, state.StepStage, time.Minute)
	awaitBytesCopied(t, db2)
	must(t, promote(t, db2))
	self, err := db2.OwnStatus(t.Context())
	must(t, err)
	if r := self.Rebuild; r == nil || r.Step != state.StepStage || r.Bytes >= r.BytesTotal {
		t.Fatalf("it was not promoted in the middle of the copy: %+v", r)
	}
	taken.requireLeftAlone(t, 1)

	// Demoted, it is nobody's source or replica, and not in the way of db3.
	must(t, db2.ExecSQL(t.Context(), "SET GLOBAL read_only=1"))
	taken = capturePrePromotionState(t, db3)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, db3, "stage.end=wait:"+gate)
	injectFault(t, c, db3, "row-missing")
	awaitGateReached(t, gate)
	must(t, promote(t, db3))
	must(t, os.WriteFile(gate, nil, 0o644))
	taken.requireLeftAlone(t, 1)
	requireNoNewRebuild(t, c, 2, 2*brokenFor) // those that ended
}

// TestPromotedInStopStepIsLeftAlone promotes the replica after the last check, when its server is already offline.
func TestPromotedInStopStepIsLeftAlone(t *testing.T) { onEngines(t, promotedInStop) }

func promotedInStop(t *testing.T, engine string) {
	c := upOn(t, engine, nil)
	n := c.Node(2)
	taken := capturePrePromotionState(t, n)
	promoteWhileOffline(t, c, n)
	taken.requireLeftAlone(t, 1)
	requireNoNewRebuild(t, c, 1, 2*brokenFor) // the one that ended
}

// promoteWhileOffline promotes a broken replica right after its rebuild has taken it offline.
func promoteWhileOffline(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stop.closed=wait:"+gate)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	// Its write waits behind the lock, until the closing is undone.
	done := make(chan error, 1)
	go func() { done <- promote(t, n) }()
	must(t, lab.WaitFor(t.Context(), 30*time.Second, "the promotion to have begun", func(ctx context.Context) (bool, string) {
		rows, err := n.QueryRows(ctx, "SHOW REPLICA STATUS")
		return err == nil && len(rows) == 0, fmt.Sprint(len(rows), err)
	}))
	must(t, os.WriteFile(gate, nil, 0o644))
	must(t, <-done)
}

// newPrimaryNote is the first value that a new primary writes.
const newPrimaryNote = "written by the new primary"

// promote makes the node writable in whatever state it is, as an operator in a hurry would.
func promote(t *testing.T, n *lab.Node) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	return n.ExecSQL(ctx, "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only=0", // MySQL ends super_read_only with it
		"INSERT INTO lab.faults (note) VALUES ('"+newPrimaryNote+"')")
}

// prePromotionState describes a node before its promotion.
type prePromotionState struct {
	node *lab.Node
	pid  int
	data uint64
}

func capturePrePromotionState(t *testing.T, n *lab.Node) prePromotionState {
	t.Helper()
	return prePromotionState{n, n.PID(lab.Mysqld), dataIdentity(t, n)}
}

// requireLeftAlone checks that the rebuild was cancelled with a reason, and that the same process serves its own data
// as the primary, including the later writes.
func (p prePromotionState) requireLeftAlone(t *testing.T, rebuilds int) {
	t.Helper()
	n := p.node
	r := awaitRebuildEnd(t, n, rebuilds, 3*time.Minute)
	// By what the other nodes say, or by a look at the server itself.
	why := regexp.MustCompile(`is writable and (has no source|not replicating), but the primary is db1|may have been promoted`)
	if r.Outcome != model.Cancelled || !why.MatchString(r.Error) {
		t.Errorf("outcome %s, want cancelled and why: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s: %s", n.Name, r.Outcome, r.Error)
	if now := n.PID(lab.Mysqld); now != p.pid {
		t.Errorf("%s: mysqld is process %d, it was %d: it was ended", n.Name, now, p.pid)
	}
	if dataIdentity(t, n) != p.data {
		t.Errorf("%s: the promoted node's datadir was replaced", n.Name)
	}
	requireAccessSettings(t, n, primaryAccessSettings)
	rows, err := n.QueryValue(t.Context(), "SELECT COUNT(*) FROM lab.faults WHERE note='"+newPrimaryNote+"'")
	must(t, err)
	if rows != "1" {
		t.Errorf("%s: %s rows %s, want 1", n.Name, rows, newPrimaryNote)
	}
}

// TestPrimaryChangesDuringClone checks that the same rebuild attaches to the new primary.
func TestPrimaryChangesDuringClone(t *testing.T) { onEngines(t, primaryChanges) }

func primaryChanges(t *testing.T, engine string) {
	c := upOn(t, engine, nil)
	db2, db3 := c.Node(2), c.Node(3)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, db2, "stage.end=wait:"+gate)
	injectFault(t, c, db2, "row-missing")
	awaitGateReached(t, gate)
	must(t, c.PromoteWithSQL(t.Context(), db3))
	must(t, os.WriteFile(gate, nil, 0o644))
	awaitHealed(t, db2, 1)
	status, err := db2.ReplicaStatus(t.Context())
	must(t, err)
	if status["Source_Host"] != db3.Address {
		t.Errorf("its source is %s, want the present primary %s", status["Source_Host"], db3.Address)
	}
	requireEqualData(t, c)
}

func awaitGateReached(t *testing.T, gate string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, "the failpoint to be reached", func(context.Context) (bool, string) {
		_, err := os.Stat(gate + ".reached")
		return err == nil, "not reached"
	}))
}

// awaitStep waits until the node's rebuild is in the step.
func awaitStep(t *testing.T, n *lab.Node, step state.Step, within time.Duration) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), within, fmt.Sprintf("%s to be in %s", n.Name, step), func(ctx context.Context) (bool, string) {
		self, err := n.OwnStatus(ctx)
		return err == nil && self.Rebuild != nil && self.Rebuild.Step == step, describeNode(ctx, n)
	}))
}

// awaitBytesCopied waits until part of the clone has arrived.
func awaitBytesCopied(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+"'s copy to move", func(ctx context.Context) (bool, string) {
		self, err := n.OwnStatus(ctx)
		return err == nil && self.Rebuild != nil && self.Rebuild.Bytes > 1<<20, describeNode(ctx, n)
	}))
}
