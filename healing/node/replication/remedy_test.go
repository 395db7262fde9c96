package replication

import (
	"context"
	"errors"
	"net"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// TestRemedyIsAppliedOnlyIfSafe checks that nothing is done while the cause persists, or if the fault is no longer the
// diagnosed one. Relay logs are discarded only if the source still has their transactions.
func TestRemedyIsAppliedOnlyIfSafe(t *testing.T) {
	unreachable, damaged := state.SourceUnreachable, state.RelayLog
	thread := func(running state.Thread, errno int) state.ThreadStatus {
		return state.ThreadStatus{Running: running, Errno: errno}
	}
	for _, c := range []struct {
		name          string
		reason        state.ID
		remedy        state.Remedy
		attempts      int
		change        func(*fakeNode, *model.PeerState)
		wantActions   string
		causePersists bool
	}{
		{"the source is back", unreachable, state.RemedyRestart, 0, nil, "start", false},
		{"a start did not help", unreachable, state.RemedyRestart, 1, nil, "restart", false},
		{"the source is still unreachable", unreachable, state.RemedyRestart, 0, func(s *fakeNode, _ *model.PeerState) {
			s.loginErr = &net.OpError{Op: "dial", Err: errors.New("refused")}
		}, "", true},
		{"the login is still refused", unreachable, state.RemedyRestart, 0, func(s *fakeNode, _ *model.PeerState) { s.loginErr = mysql.ErrLoginRefused }, "", true},
		{"the sidecar cannot test the login", unreachable, state.RemedyRestart, 0, func(s *fakeNode, _ *model.PeerState) { s.loginErr = errors.New("TLS options of its own") }, "start", false},
		{"the source configuration is in a file", unreachable, state.RemedyRestart, 0, func(s *fakeNode, _ *model.PeerState) { s.sourceConfigErr = mysql.ErrSourceInFile }, "start", false},
		{"an operator has stopped it meanwhile", unreachable, state.RemedyRestart, 0, func(s *fakeNode, _ *model.PeerState) {
			s.obs.Sources[0].Receiver, s.obs.Sources[0].Applier = thread("no", 0), thread("no", 0)
		}, "", true},
		{"an operator has stopped the applier meanwhile", unreachable, state.RemedyRestart, 0, func(s *fakeNode, _ *model.PeerState) { s.obs.Sources[0].Applier = thread("no", 0) }, "", true},
		{"promoted meanwhile", unreachable, state.RemedyRestart, 0, func(s *fakeNode, _ *model.PeerState) { s.obs.ReadOnly = false }, "", true},
		{"MariaDB keeps its relay logs while a thread runs", unreachable, state.RemedyRestart, 0, func(s *fakeNode, _ *model.PeerState) {
			s.obs.Flavor, s.obs.Sources[0].Retrieved = "mariadb", "0-1-99"
		}, "start", false},
		{"a start on MariaDB would discard what the source lacks", unreachable, state.RemedyRestart, 0, func(s *fakeNode, _ *model.PeerState) {
			s.obs.Flavor, s.obs.Sources[0].Retrieved, s.obs.Sources[0].Applier = "mariadb", "0-1-99", thread("no", 1317)
		}, "", false},
		{"damaged relay logs", damaged, state.RemedyRefetch, 0, nil, "refetch", false},
		{"the source has purged the relay logs' transactions", damaged, state.RemedyRefetch, 0, func(_ *fakeNode, p *model.PeerState) { p.Observation.Purged = p.Observation.Executed }, "", false},
		{"the source lacks the relay logs' transactions", damaged, state.RemedyRefetch, 0, func(s *fakeNode, _ *model.PeerState) { s.obs.Sources[0].Retrieved = "0-1-99" }, "", false},
		{"replication by file position", damaged, state.RemedyRefetch, 0, func(s *fakeNode, _ *model.PeerState) { s.obs.Sources[0].AutoPosition = false }, "", false},
		{"another source", damaged, state.RemedyRefetch, 0, func(_ *fakeNode, p *model.PeerState) { p.Observation.ServerUUID = "other" }, "", false},
		{"the primary is down", damaged, state.RemedyRefetch, 0, func(_ *fakeNode, p *model.PeerState) { p.Observation.Reachable = false }, "", true},
	} {
		s := newFakeNode(t)
		s.record = nil
		s.obs = state.Observation{Reachable: true, Flavor: "mysql", ReadOnly: true, Executed: "0-1-50", Sources: []state.SourceStatus{{
			UUID: "p", AutoPosition: true, Retrieved: "0-1-60", Receiver: thread("no", 2003), Applier: thread("yes", 0)}}}
		if c.reason == damaged {
			s.obs.Sources[0].Receiver, s.obs.Sources[0].Applier = thread("yes", 0), thread("no", 13121)
		}
		s.primary = model.PeerState{Observation: state.Observation{Reachable: true, ServerUUID: "p", Purged: "0-1-10", Executed: "0-1-90"}}
		if c.change != nil {
			c.change(s, &s.primary)
		}
		remediator := Remediator{s.sidecar, func(context.Context) (func(), error) { return func() {}, nil }}
		err := remediator.ApplyRemedy(t.Context(), state.State{Escalation: state.Escalation{Remedy: c.remedy, Attempts: state.Attempts{Restart: c.attempts}}}.With(state.Condition{ID: c.reason}), "db1")
		if s.actions != c.wantActions || errors.Is(err, model.ErrCausePersists) != c.causePersists || (err == nil) != (c.wantActions != "") {
			t.Errorf("%s: did %q, %v", c.name, s.actions, err)
		}
	}
}
