package replication

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"

	"resilver/healing/node/threads"
	"resilver/healing/node/threads/threadstest"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// newFormerPrimary returns the Remediator of a read-only former primary, that server, and the state of the new
// primary db2. Tests may change the last two.
func newFormerPrimary(t *testing.T) (*Remediator, *fakeServer, *model.PeerState) {
	server := &fakeServer{obs: state.Observation{
		Reachable: true,
		Flavor:    "mysql",
		ReadOnly:  true,
		Executed:  modeltest.GTIDs("old:1-5"),
	}}
	primary := &model.PeerState{Observation: state.Observation{
		Reachable:  true,
		ServerUUID: "p",
		Purged:     modeltest.GTIDs("old:1-2"),
		Executed:   modeltest.GTIDs("old:1-9"),
	}}

	remediator := &Remediator{
		Server:              server,
		Peers:               mutablePeers{state: primary},
		Threads:             threadstest.Owner(server, t.TempDir()),
		RestoreClientAccess: func(context.Context) error { return nil },
		Primary:             func() string { return "db2" },
		Promoting:           func(string) bool { return false },
		AddHiddenErrant: func(errant string, _ state.Observation) (string, error) {
			return errant + server.hiddenErrant, nil
		},
		Source: func(context.Context, *model.PeerState) (mysql.SourceConfig, error) {
			return mysql.SourceConfig{Host: "db2"}, nil
		},
		Logger: slog.New(slog.DiscardHandler),
	}
	return remediator, server, primary
}

// mutablePeers replies for every node with a state that the test can change later.
type mutablePeers struct {
	model.Peers
	state *model.PeerState
}

func (p mutablePeers) State(context.Context, string) (model.PeerState, error) { return *p.state, nil }

// TestReplicateFromChangesNothingUnlessSafe covers the cases in which the server or the primary would lose
// transactions.
func TestReplicateFromChangesNothingUnlessSafe(t *testing.T) {
	for name, c := range map[string]struct {
		change      func(*fakeServer, *model.PeerState)
		wantActions string
	}{
		"nothing is in the way":                           {func(*fakeServer, *model.PeerState) {}, "follow"},
		"the server is writable":                          {func(s *fakeServer, _ *model.PeerState) { s.obs.ReadOnly = false }, ""},
		"the server is down":                              {func(s *fakeServer, _ *model.PeerState) { s.obs.Reachable = false }, ""},
		"errant transactions":                             {func(s *fakeServer, _ *model.PeerState) { s.obs.Executed = modeltest.GTIDs("old:1-5,self:1") }, ""},
		"errant transactions hidden by the GTID position": {func(s *fakeServer, _ *model.PeerState) { s.hiddenErrant = "0-1-70" }, ""},
		"transactions that are only in its relay logs": {func(s *fakeServer, _ *model.PeerState) {
			s.obs.Sources = []state.SourceStatus{{Retrieved: modeltest.GTIDs("old:10")}}
		}, ""},
		"the primary purged logs":  {func(_ *fakeServer, p *model.PeerState) { p.Observation.Purged = p.Observation.Executed }, ""},
		"the primary is read-only": {func(_ *fakeServer, p *model.PeerState) { p.Observation.ReadOnly = true }, ""},
		"it already replicates from the primary": {func(s *fakeServer, _ *model.PeerState) {
			s.obs.Sources = []state.SourceStatus{{UUID: "p", Receiver: state.ThreadStatus{Running: state.ThreadRunning}}}
		}, ""},
	} {
		remediator, s, primary := newFormerPrimary(t)
		c.change(s, primary)
		err := remediator.ReplicateFrom(t.Context(), "db2")
		if s.actions != c.wantActions || (err == nil) != (c.wantActions != "" || len(s.obs.Sources) > 0 && s.obs.Sources[0].Retrieved == "") {
			t.Errorf("%s: did %q, %v", name, s.actions, err)
		}
		if _, pending := remediator.Threads.Record(threads.Repoint); pending {
			t.Errorf("%s: the pending repoint is still recorded", name)
		}
	}
}

// TestRepointKeepsWhatThePrimaryLacks checks that a relay log is discarded only if the primary has all of it. Only a
// replica's own errant GTIDs may stay, and the primary's dataless GTIDs are first injected as empty transactions.
func TestRepointKeepsWhatThePrimaryLacks(t *testing.T) {
	keep := model.RepointOptions{KeepErrant: true}
	for name, c := range map[string]struct {
		opts            model.RepointOptions
		lacks, dataless string
		wantActions     string
	}{
		"a stopped applier":                  {model.RepointOptions{LeaveApplierStopped: true}, "", "", "repoint{LeaveApplierStopped:true HasErrant:false}"},
		"more in the relay log":              {keep, modeltest.GTIDs("old:9"), "", ""},
		"its own errant GTID":                {keep, modeltest.GTIDs("self:1"), "", "repoint{LeaveApplierStopped:false HasErrant:true}"},
		"an errant GTID on a former primary": {model.RepointOptions{}, modeltest.GTIDs("self:1"), "", ""},
		"dataless GTIDs on the primary":      {keep, "", modeltest.GTIDs("p:1"), "cover " + modeltest.GTIDs("p:1") + ", repoint{LeaveApplierStopped:false HasErrant:false}"},
	} {
		remediator, s, primary := newFormerPrimary(t)
		s.obs.ServerUUID = modeltest.UUID("self")
		s.obs.Executed = modeltest.GTIDs("old:1-5,self:1")
		s.obs.Sources = []state.SourceStatus{{Retrieved: modeltest.GTIDs("old:9")}}
		primary.Observation.Executed = modeltest.Subtract(modeltest.GTIDs("old:1-9,self:1"), c.lacks)
		primary.Dataless.GTIDs = c.dataless
		if err := remediator.Repoint(t.Context(), "db2", c.opts); s.actions != c.wantActions || (err == nil) != (c.wantActions != "") {
			t.Errorf("%s: did %q, %v", name, s.actions, err)
		}
	}
}

// The new primary has old:1-9.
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
		remediator, s, _ := newFormerPrimary(t)
		s.obs.Executed = modeltest.GTIDs(c.executed)
		s.obs.Sources = []state.SourceStatus{{Retrieved: modeltest.GTIDs(c.retrieved)}}
		s.executedAtStop = modeltest.GTIDs(c.executedAtStop)

		err := remediator.Repoint(t.Context(), "db2", model.RepointOptions{KeepErrant: true, UnacknowledgedFrom: modeltest.UUID("old")})
		if strings.HasPrefix(s.actions, "discard, repoint") != c.discards || (err == nil) != c.discards {
			t.Errorf("%s: did %q, %v", name, s.actions, err)
		}
	}
}

// TestInterruptedRepointIsFinished also checks that an applier which an operator had stopped stays stopped.
func TestInterruptedRepointIsFinished(t *testing.T) {
	remediator, s, _ := newFormerPrimary(t)
	s.obs.Sources = []state.SourceStatus{{Receiver: state.ThreadStatus{Running: state.ThreadStopped}}}
	s.changeSourceErr = mysql.ErrDown
	if err := remediator.Repoint(t.Context(), "db2", model.RepointOptions{LeaveApplierStopped: true}); err == nil {
		t.Fatal("Repoint did not fail")
	}
	s.actions, s.changeSourceErr = "", nil
	if err := remediator.resumePending(t.Context()); err != nil || s.actions != "repoint{LeaveApplierStopped:true HasErrant:false}" {
		t.Errorf("did %q, %v", s.actions, err)
	}
}

// TestSwitchoverUsesThePreparedSource repoints to the new primary while that is still read-only. The source
// configuration comes from PrepareRepoint, because the replication account can no longer be looked up by then.
func TestSwitchoverUsesThePreparedSource(t *testing.T) {
	remediator, s, next := newFormerPrimary(t)
	next.Observation.ReadOnly = true
	next.Observation.Purged = next.Observation.Executed
	if remediator.PrepareRepoint(t.Context(), "db2") == nil {
		t.Error("PrepareRepoint accepts a primary that has purged transactions which this server lacks")
	}
	next.Observation.Purged = ""
	if err := remediator.PrepareRepoint(t.Context(), "db2"); err != nil || s.actions != "" {
		t.Fatalf("did %q, %v", s.actions, err)
	}
	remediator.Promoting = func(node string) bool { return node == "db2" }
	remediator.Source = func(context.Context, *model.PeerState) (mysql.SourceConfig, error) {
		return mysql.SourceConfig{}, os.ErrNotExist
	}
	if err := remediator.ReplicateFrom(t.Context(), "db2"); err != nil || s.actions != "follow" {
		t.Errorf("did %q, %v", s.actions, err)
	}
}

// TestInterruptedReplicateFromIsResumed checks that the source change is completed, unless the server was made writable
// or has started replicating in the meantime.
func TestInterruptedReplicateFromIsResumed(t *testing.T) {
	stopped := state.ThreadStatus{Running: state.ThreadStopped}
	for name, c := range map[string]struct {
		meanwhile   func(*fakeServer)
		wantActions string
	}{
		"the server has no source":     {func(*fakeServer) {}, "follow"},
		"replication was not started":  {func(s *fakeServer) { s.obs.Sources = []state.SourceStatus{{Receiver: stopped, Applier: stopped}} }, "follow"},
		"the server was made writable": {func(s *fakeServer) { s.obs.ReadOnly = false }, ""},
		"replication has started": {func(s *fakeServer) {
			s.obs.Sources = []state.SourceStatus{{Receiver: state.ThreadStatus{Running: state.ThreadConnecting}, Applier: stopped}}
		}, ""},
	} {
		remediator, s, _ := newFormerPrimary(t)
		s.changeSourceErr = errors.New("connection lost")
		if err := remediator.ReplicateFrom(t.Context(), "db2"); !errors.Is(err, s.changeSourceErr) {
			t.Fatalf("%s: %v", name, err)
		}
		s.changeSourceErr, s.actions = nil, ""
		c.meanwhile(s)
		for range 2 {
			if err := remediator.resumePending(t.Context()); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if s.actions != c.wantActions {
			t.Errorf("%s: did %q", name, s.actions)
		}
	}
}

// TestRefusedPositionIsTriedOnlyOnce has a primary that lacks this server's transactions, although the GTID positions
// do not show it. The server must not retry the same position for ever.
func TestRefusedPositionIsTriedOnlyOnce(t *testing.T) {
	remediator, s, primary := newFormerPrimary(t)
	primary.Observation.Executed = "0-1-90"
	primary.Observation.Purged = ""
	s.obs.Flavor = "mariadb"
	s.obs.Sources = []state.SourceStatus{{Host: "db2", Applier: state.ThreadStatus{Running: state.ThreadRunning}, Receiver: state.ThreadStatus{Running: state.ThreadStopped,
		Errno: 1236, Message: "Error: connecting slave requested to start from GTID 0-1-70, which is not in the master's binlog"}}}
	for _, c := range []struct{ executed, wantActions string }{{"0-1-70", "follow"}, {"0-1-70", ""}, {"0-1-80", "follow"}} {
		s.obs.Executed, s.actions = c.executed, ""
		if err := remediator.ReplicateFrom(t.Context(), "db2"); s.actions != c.wantActions || (err == nil) != (c.wantActions != "") {
			t.Errorf("at %s: did %q, %v", c.executed, s.actions, err)
		}
	}
}

// A failed rebuild has left the server offline. Wherever its source change is interrupted, clients are admitted once it
// replicates from the primary, and not before.
func TestInterruptedSourceChangeAdmitsClients(t *testing.T) {
	for name, c := range map[string]struct {
		changeErr, admitErr error
		source              string
		wantOnline          bool
	}{
		"after replication has started": {changeErr: mysql.ErrDown, source: "db2", wantOnline: true},
		"while admitting clients":       {admitErr: mysql.ErrDown, source: "db2", wantOnline: true},
		"before anything has changed":   {changeErr: mysql.ErrDown, source: "db1"},
	} {
		remediator, s, _ := newFormerPrimary(t)
		stateDir := t.TempDir()
		remediator.Threads = threadstest.Owner(s, stateDir)
		s.changeSourceErr = c.changeErr
		remediator.RestoreClientAccess = func(context.Context) error { return c.admitErr }
		if err := remediator.ReplicateFrom(t.Context(), "db2"); !errors.Is(err, mysql.ErrDown) {
			t.Fatalf("%s: %v", name, err)
		}

		// The next sidecar process finds both threads running.
		online := false
		remediator.Threads = threadstest.Owner(s, stateDir)
		remediator.RestoreClientAccess = func(context.Context) error { online = true; return nil }
		s.obs = threadstest.Replica(threads.Both)
		s.obs.Sources[0].Host = c.source
		err := remediator.resumePending(t.Context())

		if _, pending := remediator.Threads.Record(threads.Repoint); err != nil || pending || online != c.wantOnline {
			t.Errorf("%s: online %t, pending %t, %v", name, online, pending, err)
		}
	}
}
