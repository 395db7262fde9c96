package replication

import (
	"context"
	"errors"
	"net"
	"os"
	"reflect"
	"strings"
	"syscall"
	"testing"

	driver "github.com/go-sql-driver/mysql"

	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

func TestRejoinChangesNothingUnlessSafe(t *testing.T) {
	for name, change := range map[string]func(*fakeNode){
		"the server is writable":                   func(n *fakeNode) { n.obs.ReadOnly = false },
		"the server is down":                       func(n *fakeNode) { n.obs.Reachable = false },
		"errant transactions":                      func(n *fakeNode) { n.obs.Executed = modeltest.GTIDs("old:1-5,self:1") },
		"errant transactions hidden by a position": func(n *fakeNode) { n.hiddenErrant = "0-1-70" },
		"transactions only in the relay log": func(n *fakeNode) {
			n.setSource("db4", "other", Both)
			n.obs.Sources[0].Retrieved = modeltest.GTIDs("old:10")
		},
		"the primary has purged logs": func(n *fakeNode) { n.primary.Observation.Purged = n.primary.Observation.Executed },
		"the primary is read-only":    func(n *fakeNode) { n.primary.Observation.ReadOnly = true },
	} {
		n := newFakeNode(t)
		change(n)
		if err := n.sidecar.ReplicateFrom(t.Context(), "db2"); err == nil || n.actions != "" || n.sidecar.currentIntent() != (Intent{}) {
			t.Errorf("%s: did %q, %v, and left %+v", name, n.actions, err, n.sidecar.currentIntent())
		}
	}

	n := newFakeNode(t)
	for range 2 { // the second time it replicates already
		if err := n.sidecar.ReplicateFrom(t.Context(), "db2"); err != nil || n.actions != "follow" {
			t.Errorf("did %q, %v", n.actions, err)
		}
	}
}

// A relay log is discarded only if the primary has all of it. Only a replica's own errant GTIDs may stay, and the
// primary's dataless GTIDs are first injected as empty transactions.
func TestRepointKeepsWhatThePrimaryLacks(t *testing.T) {
	for name, c := range map[string]struct{ lacks, dataless, wantActions string }{
		"nothing":                       {"", "", "repoint"},
		"more in the relay log":         {modeltest.GTIDs("old:9"), "", ""},
		"its own errant GTID":           {modeltest.GTIDs("self:1"), "", "repoint with errant GTIDs"},
		"dataless GTIDs on the primary": {"", modeltest.GTIDs("p:1"), "cover " + modeltest.GTIDs("p:1") + ", repoint"},
	} {
		n := newLeftBehind(t)
		n.obs.Executed, n.obs.Sources[0].Retrieved = modeltest.GTIDs("old:1-5,self:1"), modeltest.GTIDs("old:9")
		n.primary.Observation.Executed = modeltest.Subtract(modeltest.GTIDs("old:1-9,self:1"), c.lacks)
		n.primary.Dataless.GTIDs = c.dataless
		if err := n.sidecar.Sync(t.Context()); n.actions != c.wantActions || (err == nil) != (c.wantActions != "") {
			t.Errorf("%s: did %q, %v", name, n.actions, err)
		}
	}
}

func TestRepointDiscardsOnlyUnappliedWaitingCommits(t *testing.T) {
	for name, c := range map[string]struct {
		executed, executedAtStop, retrieved string
		discards                            bool
	}{
		"unapplied":           {"old:1-5", "old:1-9", "old:1-11", true},
		"partly applied":      {"old:1-10", "old:1-10", "old:1-11", false},
		"applied meanwhile":   {"old:1-5", "old:1-10", "old:1-11", false},
		"from another server": {"old:1-5", "old:1-5", "old:1-11,other:1", false},
	} {
		n := newLeftBehind(t)
		n.record.RoleChange.Failover = &state.Failover{ManagedSemiSync: true, Lossless: true}
		n.obs.Executed, n.obs.Sources[0].Retrieved = modeltest.GTIDs(c.executed), modeltest.GTIDs(c.retrieved)
		n.executedAtStop = modeltest.GTIDs(c.executedAtStop)

		err := n.sidecar.Sync(t.Context())
		if strings.HasPrefix(n.actions, "discard, repoint") != c.discards || (err == nil) != c.discards {
			t.Errorf("%s: did %q, %v", name, n.actions, err)
		}
	}
}

// While the cause may pass, the receiver waits. Otherwise it goes back to its source, where the watchdog sees the fault.
// Only the server's data ends the attempts.
func TestFailedRepointIsRepeated(t *testing.T) {
	lookupFails := func(err error) func(*fakeNode) { return func(n *fakeNode) { n.nextSourceErr = err } }
	for name, c := range map[string]struct {
		obstacle       func(*fakeNode)
		waits, repeats bool
	}{
		"the connection is lost":        {lookupFails(mysql.ErrDown), true, true},
		"a statement is killed":         {lookupFails(&driver.MySQLError{Number: 1317}), true, true},
		"too many connections":          {lookupFails(&driver.MySQLError{Number: 1040}), true, true},
		"the primary is down":           {func(n *fakeNode) { n.primary.Observation.Reachable = false }, true, true},
		"the primary's port is blocked": {lookupFails(&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}), false, true},
		"a privilege is missing":        {lookupFails(mysql.ErrDenied), false, true},
		"the primary refuses the login": {lookupFails(errors.Join(mysql.ErrLoginRefused, mysql.ErrDown)), false, true},
		"errant transactions":           {func(n *fakeNode) { n.hiddenErrant = "0-1-70" }, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newLeftBehind(t)
			c.obstacle(n)
			err := n.sidecar.Sync(t.Context())
			held := n.sidecar.Holders() != state.ThreadHolders{}
			if err == nil || n.running().Receiver == c.waits || held != c.waits || n.sidecar.IsLeftBehind() == c.waits {
				t.Errorf("running: %+v, held: %t, after %v", n.running(), held, err)
			}

			n.nextSourceErr, n.hiddenErrant, n.primary.Observation.Reachable = nil, "", true
			n.restartSidecar()
			if err := n.sidecar.Sync(t.Context()); err != nil || (n.actions == "repoint") != c.repeats || n.running() != Both {
				t.Errorf("did %q, %v", n.actions, err)
			}
		})
	}
}

// interruptChange leaves a delayed and filtered replica without a source. An operator had stopped its applier.
func interruptChange(t *testing.T) (*fakeNode, mysql.SourceConfig) {
	t.Helper()
	n := newLeftBehind(t)
	_ = n.setThreads(receiver)
	n.found = mysql.SourceConfig{Host: "db2", User: "repl", Channel: "main", Delay: 3600, Filters: make([]mysql.Filter, 1)}
	n.changeSourceErr = mysql.ErrDown
	if n.sidecar.Sync(t.Context()) == nil {
		t.Fatal("the change was not interrupted")
	}

	original := n.found
	n.found, n.changeSourceErr, n.actions = mysql.SourceConfig{Host: "db2", User: "repl"}, nil, ""
	n.restartSidecar()
	return n, original
}

// A delayed replica that lost its delay would at once apply the mistake that it is meant to protect against.
func TestInterruptedChangeKeepsTheSettings(t *testing.T) {
	sync := func(n *fakeNode) error { return n.sidecar.Sync(t.Context()) }
	refuse := func(n *fakeNode) {
		n.nextSourceErr = mysql.ErrLoginRefused
		if err := sync(n); !errors.Is(err, mysql.ErrLoginRefused) || n.sidecar.Holders() != (state.ThreadHolders{}) {
			t.Errorf("%v, and status says: %s", err, n.sidecar.Holders().Describe())
		}
		n.nextSourceErr = nil
		n.restartSidecar()
	}

	for name, finish := range map[string]func(*fakeNode) error{
		"after the reset": sync,
		"before the filters": func(n *fakeNode) error {
			n.setSource("db2", "", Set{})
			n.found.Channel, n.found.Delay = "main", 3600
			return sync(n)
		},
		"after another interruption": func(n *fakeNode) error {
			n.changeSourceErr = mysql.ErrDown
			_ = sync(n)
			n.changeSourceErr = nil
			n.restartSidecar()
			return sync(n)
		},
		"after a purge":         func(n *fakeNode) error { n.primary.Observation.Purged = n.primary.Observation.Executed; return sync(n) },
		"after a refused login": func(n *fakeNode) error { refuse(n); return sync(n) },
		"by a rejoin":           func(n *fakeNode) error { refuse(n); return n.sidecar.ReplicateFrom(t.Context(), "db2") },
	} {
		n, original := interruptChange(t)
		if err := finish(n); err != nil || !reflect.DeepEqual(n.source, original) || n.running() != receiver || n.sidecar.currentIntent() != (Intent{}) {
			t.Errorf("%s: %v; running: %+v, with %+v; left: %+v", name, err, n.running(), n.source, n.sidecar.currentIntent())
		}
	}
}

func TestInterruptedChangeYieldsToAnOperator(t *testing.T) {
	for name, change := range map[string]func(*fakeNode){
		"the server was promoted": func(n *fakeNode) { n.obs.ReadOnly = false },
		"it has another source":   func(n *fakeNode) { n.setSource("db4", "other", Both) },
	} {
		n, _ := interruptChange(t)
		change(n)
		if err := n.sidecar.Sync(t.Context()); err != nil || n.actions != "" || n.admitted || n.sidecar.currentIntent() != (Intent{}) {
			t.Errorf("%s: did %q, %v, and left %+v", name, n.actions, err, n.sidecar.currentIntent())
		}
	}
}

func TestRejoinAllowsNoErrantTransactionsThatARoleChangeWould(t *testing.T) {
	n, _ := interruptChange(t)
	n.nextSourceErr = mysql.ErrLoginRefused
	_ = n.sidecar.Sync(t.Context())

	n.nextSourceErr, n.obs.Executed = nil, modeltest.GTIDs("old:1-5,self:1")
	if err := n.sidecar.ReplicateFrom(t.Context(), "db2"); err == nil || n.actions != "" {
		t.Errorf("did %q, %v", n.actions, err)
	}
}

// A failed rebuild may have left the server offline, and nothing else would admit clients once it replicates.
func TestInterruptedChangeAdmitsClients(t *testing.T) {
	n := newFakeNode(t)
	n.admitErr = mysql.ErrDown
	if err := n.sidecar.ReplicateFrom(t.Context(), "db2"); !errors.Is(err, mysql.ErrDown) {
		t.Fatal(err)
	}

	n.admitErr = nil
	n.restartSidecar()
	if err := n.sidecar.Sync(t.Context()); err != nil || !n.admitted || n.actions != "follow" || n.sidecar.currentIntent() != (Intent{}) {
		t.Errorf("did %q, %v; admitted: %t", n.actions, err, n.admitted)
	}
}

// The new primary is still read-only, and the replication account can no longer be looked up by then.
func TestSwitchoverUsesThePreparedSource(t *testing.T) {
	n := newLeftBehind(t)
	n.primary.Observation.ReadOnly, n.primary.Observation.Purged = true, n.primary.Observation.Executed
	if n.sidecar.PrepareRepoint(t.Context(), "db2") == nil {
		t.Error("PrepareRepoint accepts a primary that has purged transactions which this server lacks")
	}
	n.primary.Observation.Purged = ""
	if err := n.sidecar.PrepareRepoint(t.Context(), "db2"); err != nil || n.actions != "" {
		t.Fatalf("did %q, %v", n.actions, err)
	}

	n.record.RoleChange.Stage, n.nextSourceErr = state.StagePromoting, os.ErrNotExist
	if err := n.sidecar.Sync(t.Context()); err != nil || n.actions != "repoint" {
		t.Errorf("did %q, %v", n.actions, err)
	}
}

// The primary lacks this server's transactions, although the GTID positions do not show it.
func TestRefusedPositionIsTriedOnlyOnce(t *testing.T) {
	n := newFakeNode(t)
	n.primary.Observation.Executed, n.primary.Observation.Purged, n.obs.Flavor = "0-1-90", "", "mariadb"
	for _, c := range []struct{ executed, wantActions string }{{"0-1-70", "follow"}, {"0-1-70", ""}, {"0-1-80", "follow"}} {
		n.setSource("db2", "", applier)
		n.obs.Sources[0].Receiver.Errno = 1236
		n.obs.Sources[0].Receiver.Message = "Error: connecting slave requested to start from GTID 0-1-70, which is not in the master's binlog"
		n.obs.Executed, n.actions = c.executed, ""
		if err := n.sidecar.ReplicateFrom(t.Context(), "db2"); n.actions != c.wantActions || (err == nil) != (c.wantActions != "") {
			t.Errorf("at %s: did %q, %v", c.executed, n.actions, err)
		}
	}
}

func TestAbortedFailoverStopsTheReceiverThatItHasStarted(t *testing.T) {
	n := newFakeNode(t)
	n.setSource("db1", "old", applier)
	n.record = &state.PrimaryRecord{Node: "db1", ServerUUID: "old", RoleChange: &state.RoleChange{Stage: state.StageLeaseExpiring}}
	if err := errors.Join(n.sidecar.CatchUpFrom(t.Context(), "db2"), n.sidecar.Sync(t.Context())); err != nil || n.running() != Both {
		t.Fatalf("running: %+v, %v", n.running(), err)
	}

	n.record.RoleChange = &state.RoleChange{Stage: state.StageDone, AbortReason: "db1 is back"}
	n.restartSidecar()
	if err := n.sidecar.Sync(t.Context()); err != nil || n.running() != applier || n.sidecar.currentIntent() != (Intent{}) {
		t.Errorf("running: %+v, %v; left: %+v", n.running(), err, n.sidecar.currentIntent())
	}
}

func TestCompletedFailoverKeepsTheReceiverThatItHasStarted(t *testing.T) {
	n := newFakeNode(t)
	n.setSource("db1", "old", applier)
	completed := n.record
	n.record = &state.PrimaryRecord{Node: "db1", ServerUUID: "old", RoleChange: &state.RoleChange{Stage: state.StageLeaseExpiring}}
	if err := n.sidecar.CatchUpFrom(t.Context(), "db2"); err != nil {
		t.Fatal(err)
	}

	n.record = completed
	if err := n.sidecar.Sync(t.Context()); err != nil || n.running() != Both || n.sidecar.currentIntent() != (Intent{}) {
		t.Errorf("running: %+v, %v; left: %+v", n.running(), err, n.sidecar.currentIntent())
	}
}

func TestRepointYieldsToAFailoverThatBeginsDuringItsChecks(t *testing.T) {
	n := newLeftBehind(t)
	n.onLookup = func() {
		n.record = &state.PrimaryRecord{Node: "db2", ServerUUID: "p", RoleChange: &state.RoleChange{Stage: state.StageLeaseExpiring}}
	}
	if err := n.sidecar.pass(t.Context(), request{}); !errors.Is(err, ErrHeld) || n.actions != "" || n.running().Receiver {
		t.Errorf("did %q, %v; running: %+v", n.actions, err, n.running())
	}
}

// The candidate is writable, and has not removed its source yet, when an operator chooses another primary.
func TestUndonePromotionEndsAsAReplica(t *testing.T) {
	n := newFakeNode(t)
	n.setSource("db2", "p", Both)
	replica := n.record
	_ = n.sidecar.Sync(t.Context())

	n.record = &state.PrimaryRecord{Node: "db3", RoleChange: &state.RoleChange{Stage: state.StagePromoting, To: "db3"}}
	n.sidecar.RecordStopped(RoleChange, Both)
	_ = n.setThreads(Set{})
	for _, step := range []func(){func() { n.obs.ReadOnly = false }, func() { n.record = replica }} {
		step()
		if err := n.sidecar.Sync(t.Context()); err != nil || n.running() != (Set{}) {
			t.Fatalf("running: %+v, %v", n.running(), err)
		}
	}

	n.obs.ReadOnly = true
	if err := n.sidecar.Sync(t.Context()); err != nil || n.running() != Both {
		t.Errorf("running: %+v, %v", n.running(), err)
	}
}

func TestInterruptedRejoinIsContinuedAfterAnEarlierRefusal(t *testing.T) {
	n := newLeftBehind(t)
	n.hiddenErrant = "0-1-70"
	if err := n.sidecar.Sync(t.Context()); err == nil {
		t.Fatal("a replica with errant transactions was repointed")
	}

	n.hiddenErrant, n.changeSourceErr = "", context.DeadlineExceeded
	if err := n.sidecar.ReplicateFrom(t.Context(), "db2"); err == nil {
		t.Fatal("the change was not interrupted")
	}

	n.changeSourceErr = nil
	n.restartSidecar()
	if err := n.sidecar.Sync(t.Context()); err != nil || n.running() != Both {
		t.Errorf("running: %+v, after %v", n.running(), err)
	}
}

func TestApplierThatAJobHasLeftStoppedIsStartedAfterAnotherChange(t *testing.T) {
	for name, change := range map[string]func(*Reconciler) error{
		"a new password":               func(r *Reconciler) error { return r.SetPassword(t.Context(), mysql.SourceConfig{}) },
		"a source that it has already": func(r *Reconciler) error { return r.ReplicateFrom(t.Context(), "db2") },
	} {
		n := newFakeNode(t)
		n.setSource("db2", "p", receiver)
		n.sidecar.RecordStopped(Donor, applier)

		if err := errors.Join(change(n.sidecar), n.sidecar.Sync(t.Context())); err != nil || n.running() != Both {
			t.Errorf("%s: running: %+v, after %v", name, n.running(), err)
		}
	}
}

// The sidecar has died after the change's last statement, and the primary refuses the login by the time that it returns.
func TestRefusedChangeWithAConnectingReceiverHoldsNoThread(t *testing.T) {
	n := newLeftBehind(t)
	n.changeSourceErr = context.Canceled
	_ = n.sidecar.Sync(t.Context())
	n.setSource("db2", "p", Both)
	n.obs.Sources[0].Receiver.Running = state.ThreadConnecting
	n.changeSourceErr, n.nextSourceErr = nil, mysql.ErrLoginRefused
	n.restartSidecar()

	if err := n.sidecar.Sync(t.Context()); !errors.Is(err, mysql.ErrLoginRefused) {
		t.Fatalf("got %v, want a refused login", err)
	}
	if held := n.sidecar.Holders().Describe(); held != "" {
		t.Errorf("only an operator can help, but status says: %s", held)
	}

	n.nextSourceErr = nil
	if err := n.sidecar.Sync(t.Context()); err != nil || !n.admitted || n.sidecar.IsLeftBehind() {
		t.Errorf("once the login works: %v; clients admitted: %t; left behind: %t", err, n.admitted, n.sidecar.IsLeftBehind())
	}
}
