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

// newFormerPrimary is a closed server that was the primary, and its curer.
func newFormerPrimary(t *testing.T) (*Remediator, *fakeServer, *model.PeerState) {
	s := &fakeServer{obs: state.Observation{Reachable: true, Flavor: "mysql", ReadOnly: true, Executed: modeltest.GTIDs("old:1-5")}}
	answer := &model.PeerState{Observation: state.Observation{Reachable: true, ServerUUID: "p", Purged: modeltest.GTIDs("old:1-2"), Executed: modeltest.GTIDs("old:1-9")}}
	return &Remediator{Server: s, Peers: mutablePeers{state: answer}, Threads: threadstest.Owner(s, t.TempDir()), RestoreClientAccess: func(context.Context) error { return nil }, Primary: func() string { return "db2" },
		AddHiddenErrant: func(own string, _ state.Observation) (string, error) {
			return own + s.hiddenErrant, nil
		},
		Promoting: func(string) bool { return false }, Logger: slog.New(slog.DiscardHandler),
		Source: func(context.Context, *model.PeerState) (mysql.SourceConfig, error) {
			return mysql.SourceConfig{Host: "db2"}, nil
		}}, s, answer
}

type mutablePeers struct {
	model.Peers
	state *model.PeerState
}

func (p mutablePeers) State(context.Context, string) (model.PeerState, error) { return *p.state, nil }

// TestReplicateFromChangesNothingUnlessSafe: nothing is changed where the server, or the primary, would lose something.
func TestReplicateFromChangesNothingUnlessSafe(t *testing.T) {
	for name, c := range map[string]struct {
		but func(*fakeServer, *model.PeerState)
		did string
	}{
		"nothing is in the way":      {func(*fakeServer, *model.PeerState) {}, "follow"},
		"it accepts writes":          {func(s *fakeServer, _ *model.PeerState) { s.obs.ReadOnly = false }, ""},
		"it is down":                 {func(s *fakeServer, _ *model.PeerState) { s.obs.Reachable = false }, ""},
		"transactions of its own":    {func(s *fakeServer, _ *model.PeerState) { s.obs.Executed = modeltest.GTIDs("old:1-5,self:1") }, ""},
		"some that the numbers hide": {func(s *fakeServer, _ *model.PeerState) { s.hiddenErrant = "0-1-70" }, ""},
		"only in its relay logs": {func(s *fakeServer, _ *model.PeerState) {
			s.obs.Sources = []state.SourceStatus{{Retrieved: modeltest.GTIDs("old:10")}}
		}, ""},
		"the primary purged logs": {func(_ *fakeServer, p *model.PeerState) { p.Observation.Purged = p.Observation.Executed }, ""},
		"the primary is closed":   {func(_ *fakeServer, p *model.PeerState) { p.Observation.ReadOnly = true }, ""},
		"it follows it already": {func(s *fakeServer, _ *model.PeerState) {
			s.obs.Sources = []state.SourceStatus{{UUID: "p", Receiver: state.ThreadStatus{Running: state.ThreadRunning}}}
		}, ""},
	} {
		m, s, state := newFormerPrimary(t)
		c.but(s, state)
		err := m.ReplicateFrom(t.Context(), "db2")
		if s.actions != c.did || (err == nil) != (c.did != "" || len(s.obs.Sources) > 0 && s.obs.Sources[0].Retrieved == "") {
			t.Errorf("%s: did %q, %v", name, s.actions, err)
		}
		if _, pending := m.Threads.Record(threads.Repoint); pending {
			t.Errorf("%s: the intent is left", name)
		}
	}
}

// TestRepointKeepsWhatThePrimaryLacks: a relay log is given up only if the primary has all of it. Only a replica's own errant
// GTIDs may stay, and the primary's errant GTIDs without data are covered first.
func TestRepointKeepsWhatThePrimaryLacks(t *testing.T) {
	keep := model.RepointOptions{KeepErrant: true}
	for name, c := range map[string]struct {
		how             model.RepointOptions
		lacks, dataless string
		did             string
	}{
		"a stopped applier":          {model.RepointOptions{LeaveApplierStopped: true}, "", "", "repoint{LeaveApplierStopped:true HasErrant:false}"},
		"more in the relay log":      {keep, modeltest.GTIDs("old:9"), "", ""},
		"its own errant GTID":        {keep, modeltest.GTIDs("self:1"), "", "repoint{LeaveApplierStopped:false HasErrant:true}"},
		"the same, a former primary": {model.RepointOptions{}, modeltest.GTIDs("self:1"), "", ""},
		"the primary's dataless":     {keep, "", modeltest.GTIDs("p:1"), "cover " + modeltest.GTIDs("p:1") + ", repoint{LeaveApplierStopped:false HasErrant:false}"},
	} {
		m, s, primary := newFormerPrimary(t)
		s.obs.ServerUUID, s.obs.Executed, s.obs.Sources = modeltest.UUID("self"), modeltest.GTIDs("old:1-5,self:1"), []state.SourceStatus{{Retrieved: modeltest.GTIDs("old:9")}}
		primary.Observation.Executed = modeltest.Subtract(modeltest.GTIDs("old:1-9,self:1"), c.lacks)
		primary.Dataless.GTIDs = c.dataless
		if err := m.Repoint(t.Context(), "db2", c.how); s.actions != c.did || (err == nil) != (c.did != "") {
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
		m, s, _ := newFormerPrimary(t)
		s.obs.Executed = modeltest.GTIDs(c.executed)
		s.obs.Sources = []state.SourceStatus{{Retrieved: modeltest.GTIDs(c.retrieved)}}
		s.executedAtStop = modeltest.GTIDs(c.executedAtStop)

		err := m.Repoint(t.Context(), "db2", model.RepointOptions{KeepErrant: true, UnacknowledgedFrom: modeltest.UUID("old")})
		if strings.HasPrefix(s.actions, "discard, repoint") != c.discards || (err == nil) != c.discards {
			t.Errorf("%s: did %q, %v", name, s.actions, err)
		}
	}
}

// TestInterruptedRepointIsFinished, and the applier that an operator had stopped stays so.
func TestInterruptedRepointIsFinished(t *testing.T) {
	m, s, _ := newFormerPrimary(t)
	s.obs.Sources = []state.SourceStatus{{Receiver: state.ThreadStatus{Running: state.ThreadStopped}}}
	s.changeSourceErr = mysql.ErrDown
	if err := m.Repoint(t.Context(), "db2", model.RepointOptions{LeaveApplierStopped: true}); err == nil {
		t.Fatal("it does not fail")
	}
	s.actions, s.changeSourceErr = "", nil
	if err := m.resumePending(t.Context()); err != nil || s.actions != "repoint{LeaveApplierStopped:true HasErrant:false}" {
		t.Errorf("did %q, %v", s.actions, err)
	}
}

// TestSwitchoverUsesThePreparedSource: the next primary is followed while it is closed, by the source that was
// chosen before; then nobody tells the account.
func TestSwitchoverUsesThePreparedSource(t *testing.T) {
	m, s, next := newFormerPrimary(t)
	next.Observation.ReadOnly = true
	next.Observation.Purged = next.Observation.Executed
	if m.PrepareRepoint(t.Context(), "db2") == nil {
		t.Error("it could follow one that has purged what it lacks")
	}
	next.Observation.Purged = ""
	if err := m.PrepareRepoint(t.Context(), "db2"); err != nil || s.actions != "" {
		t.Fatalf("did %q, %v", s.actions, err)
	}
	m.Promoting = func(node string) bool { return node == "db2" }
	m.Source = func(context.Context, *model.PeerState) (mysql.SourceConfig, error) {
		return mysql.SourceConfig{}, os.ErrNotExist
	}
	if err := m.ReplicateFrom(t.Context(), "db2"); err != nil || s.actions != "follow" {
		t.Errorf("did %q, %v", s.actions, err)
	}
}

// TestInterruptedReplicateFromIsResumed: a server whose source was changed, and that was not started, is, unless
// somebody has taken it in hand meanwhile.
func TestInterruptedReplicateFromIsResumed(t *testing.T) {
	halted := state.ThreadStatus{Running: state.ThreadStopped}
	for name, c := range map[string]struct {
		meanwhile func(*fakeServer)
		did       string
	}{
		"it has no source":       {func(*fakeServer) {}, "follow"},
		"it was not started":     {func(s *fakeServer) { s.obs.Sources = []state.SourceStatus{{Receiver: halted, Applier: halted}} }, "follow"},
		"somebody has opened it": {func(s *fakeServer) { s.obs.ReadOnly = false }, ""},
		"it has started itself": {func(s *fakeServer) {
			s.obs.Sources = []state.SourceStatus{{Receiver: state.ThreadStatus{Running: state.ThreadConnecting}, Applier: halted}}
		}, ""},
	} {
		m, s, _ := newFormerPrimary(t)
		s.changeSourceErr = errors.New("connection lost")
		if err := m.ReplicateFrom(t.Context(), "db2"); !errors.Is(err, s.changeSourceErr) {
			t.Fatalf("%s: %v", name, err)
		}
		s.changeSourceErr, s.actions = nil, ""
		c.meanwhile(s)
		for range 2 {
			if err := m.resumePending(t.Context()); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if s.actions != c.did {
			t.Errorf("%s: did %q", name, s.actions)
		}
	}
}

// TestRefusedPositionIsTriedOnlyOnce: a primary that lacks what this server has, though the numbers
// do not show it, is not asked for ever.
func TestRefusedPositionIsTriedOnlyOnce(t *testing.T) {
	m, s, primary := newFormerPrimary(t)
	primary.Observation.Executed = "0-1-90"
	primary.Observation.Purged = ""
	s.obs.Flavor = "mariadb"
	s.obs.Sources = []state.SourceStatus{{Host: "db2", Applier: state.ThreadStatus{Running: state.ThreadRunning}, Receiver: state.ThreadStatus{Running: state.ThreadStopped,
		Errno: 1236, Message: "Error: connecting slave requested to start from GTID 0-1-70, which is not in the master's binlog"}}}
	for _, c := range []struct{ executed, did string }{{"0-1-70", "follow"}, {"0-1-70", ""}, {"0-1-80", "follow"}} {
		s.obs.Executed, s.actions = c.executed, ""
		if err := m.ReplicateFrom(t.Context(), "db2"); s.actions != c.did || (err == nil) != (c.did != "") {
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
		m, s, _ := newFormerPrimary(t)
		stateDir := t.TempDir()
		m.Threads = threadstest.Owner(s, stateDir)
		s.changeSourceErr = c.changeErr
		m.RestoreClientAccess = func(context.Context) error { return c.admitErr }
		if err := m.ReplicateFrom(t.Context(), "db2"); !errors.Is(err, mysql.ErrDown) {
			t.Fatalf("%s: %v", name, err)
		}

		// The next sidecar process finds both threads running.
		online := false
		m.Threads = threadstest.Owner(s, stateDir)
		m.RestoreClientAccess = func(context.Context) error { online = true; return nil }
		s.obs = threadstest.Replica(threads.Both)
		s.obs.Sources[0].Host = c.source
		err := m.resumePending(t.Context())

		if _, pending := m.Threads.Record(threads.Repoint); err != nil || pending || online != c.wantOnline {
			t.Errorf("%s: online %t, pending %t, %v", name, online, pending, err)
		}
	}
}
