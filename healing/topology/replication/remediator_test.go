package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"testing"

	"resilver/healing/node/threads/threadstest"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// fakeServer is a server that notes what is done with it.
type fakeServer struct {
	executedAtStop string // if set, what the applier reaches before Repoint has stopped it

	threadstest.Unused
	obs             state.Observation
	loginErr        error
	sourceConfigErr error  // why its source configuration cannot be read
	hiddenErrant    string // what the primary's numbers hide
	actions         string
	changeSourceErr error // what comes of Follow
}

func (s *fakeServer) Observe(context.Context) state.Observation { return s.obs }
func (s *fakeServer) SourceConfig(context.Context) (mysql.SourceConfig, error) {
	return mysql.SourceConfig{}, s.sourceConfigErr
}
func (s *fakeServer) TryLogin(context.Context, mysql.SourceConfig) error { return s.loginErr }
func (s *fakeServer) StartReplica(context.Context) error                 { s.actions += "start"; return nil }
func (s *fakeServer) RestartReplica(context.Context) error               { s.actions += "restart"; return nil }
func (s *fakeServer) Refetch(ctx context.Context, _ string, covered func(context.Context) error) error {
	if err := covered(ctx); err != nil {
		return err
	}
	s.actions += "refetch"
	return nil
}

func (s *fakeServer) ReplicateFrom(context.Context, mysql.SourceConfig) error {
	s.actions += "follow"
	return s.changeSourceErr
}

func (s *fakeServer) Repoint(ctx context.Context, _ mysql.SourceConfig, o mysql.RepointOptions) error {
	if o.CheckApplied != nil {
		s.obs.Executed = cmp.Or(s.executedAtStop, s.obs.Executed)
		if err := o.CheckApplied(ctx); err != nil {
			return err
		}
		s.actions += "discard, "
	}
	s.actions += fmt.Sprintf("repoint{LeaveApplierStopped:%t HasErrant:%t}", o.LeaveApplierStopped, o.HasErrant)
	return s.changeSourceErr
}

func (s *fakeServer) InjectEmptyTransactions(_ context.Context, set string) error {
	if set != "" {
		s.actions += "cover " + set + ", "
	}
	return nil
}

type fixedPeers struct {
	model.Peers
	state model.PeerState
}

func (p fixedPeers) State(context.Context, string) (model.PeerState, error) { return p.state, nil }

// TestRemedyIsAppliedOnlyIfSafe: nothing is done while the cause is there, nor against another fault than
// that diagnosed; relay logs are thrown away only where the source has what is in them.
func TestRemedyIsAppliedOnlyIfSafe(t *testing.T) {
	away, damaged := state.SourceUnreachable, state.RelayLog
	thread := func(running state.Thread, errno int) state.ThreadStatus {
		return state.ThreadStatus{Running: running, Errno: errno}
	}
	for _, c := range []struct {
		name   string
		reason state.ID
		rung   state.Remedy
		tries  int
		change func(*fakeServer, *model.PeerState)
		did    string
		notYet bool
	}{
		{"the source is back", away, state.RemedyRestart, 0, nil, "start", false},
		{"a start did not help", away, state.RemedyRestart, 1, nil, "restart", false},
		{"still away", away, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) {
			s.loginErr = &net.OpError{Op: "dial", Err: errors.New("refused")}
		}, "", true},
		{"still refused", away, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.loginErr = mysql.ErrLoginRefused }, "", true},
		{"not to be told from here", away, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.loginErr = errors.New("TLS options of its own") }, "start", false},
		{"its source is in a file", away, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.sourceConfigErr = mysql.ErrSourceInFile }, "start", false},
		{"an operator has stopped it meanwhile", away, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) {
			s.obs.Sources[0].Receiver, s.obs.Sources[0].Applier = thread("no", 0), thread("no", 0)
		}, "", true},
		{"an operator has stopped the applier meanwhile", away, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.obs.Sources[0].Applier = thread("no", 0) }, "", true},
		{"promoted meanwhile", away, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.obs.ReadOnly = false }, "", true},
		{"MariaDB keeps its relay logs while a thread runs", away, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) {
			s.obs.Flavor, s.obs.Sources[0].Retrieved = "mariadb", "0-1-99"
		}, "start", false},
		{"MariaDB's start throws away what the source lacks", away, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) {
			s.obs.Flavor, s.obs.Sources[0].Retrieved, s.obs.Sources[0].Applier = "mariadb", "0-1-99", thread("no", 1317)
		}, "", false},
		{"relay logs", damaged, state.RemedyRefetch, 0, nil, "refetch", false},
		{"the source has purged them", damaged, state.RemedyRefetch, 0, func(_ *fakeServer, p *model.PeerState) { p.Observation.Purged = p.Observation.Executed }, "", false},
		{"the source lacks what they have", damaged, state.RemedyRefetch, 0, func(s *fakeServer, _ *model.PeerState) { s.obs.Sources[0].Retrieved = "0-1-99" }, "", false},
		{"positions", damaged, state.RemedyRefetch, 0, func(s *fakeServer, _ *model.PeerState) { s.obs.Sources[0].AutoPosition = false }, "", false},
		{"another source", damaged, state.RemedyRefetch, 0, func(_ *fakeServer, p *model.PeerState) { p.Observation.ServerUUID = "other" }, "", false},
		{"the primary is down", damaged, state.RemedyRefetch, 0, func(_ *fakeServer, p *model.PeerState) { p.Observation.Reachable = false }, "", true},
	} {
		s := &fakeServer{obs: state.Observation{Reachable: true, Flavor: "mysql", ReadOnly: true, Executed: "0-1-50", Sources: []state.SourceStatus{{
			UUID: "p", AutoPosition: true, Retrieved: "0-1-60", Receiver: thread("no", 2003), Applier: thread("yes", 0)}}}}
		if c.reason == damaged {
			s.obs.Sources[0].Receiver, s.obs.Sources[0].Applier = thread("yes", 0), thread("no", 13121)
		}
		answer := model.PeerState{Observation: state.Observation{Reachable: true, ServerUUID: "p", Purged: "0-1-10", Executed: "0-1-90"}}
		if c.change != nil {
			c.change(s, &answer)
		}
		m := &Remediator{Server: s, Threads: threadstest.Owner(s, t.TempDir()), Peers: fixedPeers{state: answer}, WithCredentials: func(c mysql.SourceConfig) mysql.SourceConfig { return c }}
		err := m.ApplyRemedy(t.Context(), state.State{Escalation: state.Escalation{Remedy: c.rung, Attempts: state.Attempts{Restart: c.tries}}}.With(state.Condition{ID: c.reason}), "db1")
		if s.actions != c.did || errors.Is(err, model.ErrCausePersists) != c.notYet || (err == nil) != (c.did != "") {
			t.Errorf("%s: did %q, %v", c.name, s.actions, err)
		}
	}
}
