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

// fakeServer is a server that records the changes made to it.
type fakeServer struct {
	threadstest.Unused
	obs            state.Observation
	executedAtStop string // if set, the position that the applier reaches before Repoint has stopped it
	hiddenErrant   string // errant GTIDs that a comparison with the primary's position does not reveal

	loginErr        error // returned by TryLogin
	sourceConfigErr error // returned by SourceConfig
	changeSourceErr error // returned by ReplicateFrom and Repoint

	actions string             // the changes so far, in order
	source  mysql.SourceConfig // from the last ReplicateFrom or Repoint
}

func (s *fakeServer) Observe(context.Context) state.Observation { return s.obs }
func (s *fakeServer) SourceConfig(context.Context) (mysql.SourceConfig, error) {
	return mysql.SourceConfig{}, s.sourceConfigErr
}
func (s *fakeServer) TryLogin(context.Context, mysql.SourceConfig) error { return s.loginErr }
func (s *fakeServer) StartReplica(context.Context) error                 { s.actions += "start"; return nil }
func (s *fakeServer) RestartReplica(context.Context) error               { s.actions += "restart"; return nil }
func (s *fakeServer) RefetchRelayLogs(ctx context.Context, _ string, covered func(context.Context) error) error {
	if err := covered(ctx); err != nil {
		return err
	}
	s.actions += "refetch"
	return nil
}

func (s *fakeServer) ReplicateFrom(_ context.Context, source mysql.SourceConfig) error {
	s.source = source
	s.actions += "follow"
	return s.changeSourceErr
}

func (s *fakeServer) Repoint(ctx context.Context, source mysql.SourceConfig, opts mysql.RepointOptions) error {
	s.source = source
	if opts.CheckApplied != nil {
		s.obs.Executed = cmp.Or(s.executedAtStop, s.obs.Executed)
		if err := opts.CheckApplied(ctx); err != nil {
			return err
		}
		s.actions += "discard, "
	}
	s.actions += fmt.Sprintf("repoint{LeaveApplierStopped:%t HasErrant:%t}", opts.LeaveApplierStopped, opts.HasErrant)
	return s.changeSourceErr
}

func (s *fakeServer) InjectEmptyTransactions(_ context.Context, set string) error {
	if set != "" {
		s.actions += "cover " + set + ", "
	}
	return nil
}

// fixedPeers replies with the same state for every node.
type fixedPeers struct {
	model.Peers
	state model.PeerState
}

func (p fixedPeers) State(context.Context, string) (model.PeerState, error) { return p.state, nil }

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
		change        func(*fakeServer, *model.PeerState)
		wantActions   string
		causePersists bool
	}{
		{"the source is back", unreachable, state.RemedyRestart, 0, nil, "start", false},
		{"a start did not help", unreachable, state.RemedyRestart, 1, nil, "restart", false},
		{"the source is still unreachable", unreachable, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) {
			s.loginErr = &net.OpError{Op: "dial", Err: errors.New("refused")}
		}, "", true},
		{"the login is still refused", unreachable, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.loginErr = mysql.ErrLoginRefused }, "", true},
		{"the sidecar cannot test the login", unreachable, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.loginErr = errors.New("TLS options of its own") }, "start", false},
		{"the source configuration is in a file", unreachable, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.sourceConfigErr = mysql.ErrSourceInFile }, "start", false},
		{"an operator has stopped it meanwhile", unreachable, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) {
			s.obs.Sources[0].Receiver, s.obs.Sources[0].Applier = thread("no", 0), thread("no", 0)
		}, "", true},
		{"an operator has stopped the applier meanwhile", unreachable, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.obs.Sources[0].Applier = thread("no", 0) }, "", true},
		{"promoted meanwhile", unreachable, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) { s.obs.ReadOnly = false }, "", true},
		{"MariaDB keeps its relay logs while a thread runs", unreachable, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) {
			s.obs.Flavor, s.obs.Sources[0].Retrieved = "mariadb", "0-1-99"
		}, "start", false},
		{"a start on MariaDB would discard what the source lacks", unreachable, state.RemedyRestart, 0, func(s *fakeServer, _ *model.PeerState) {
			s.obs.Flavor, s.obs.Sources[0].Retrieved, s.obs.Sources[0].Applier = "mariadb", "0-1-99", thread("no", 1317)
		}, "", false},
		{"damaged relay logs", damaged, state.RemedyRefetch, 0, nil, "refetch", false},
		{"the source has purged the relay logs' transactions", damaged, state.RemedyRefetch, 0, func(_ *fakeServer, p *model.PeerState) { p.Observation.Purged = p.Observation.Executed }, "", false},
		{"the source lacks the relay logs' transactions", damaged, state.RemedyRefetch, 0, func(s *fakeServer, _ *model.PeerState) { s.obs.Sources[0].Retrieved = "0-1-99" }, "", false},
		{"replication by file position", damaged, state.RemedyRefetch, 0, func(s *fakeServer, _ *model.PeerState) { s.obs.Sources[0].AutoPosition = false }, "", false},
		{"another source", damaged, state.RemedyRefetch, 0, func(_ *fakeServer, p *model.PeerState) { p.Observation.ServerUUID = "other" }, "", false},
		{"the primary is down", damaged, state.RemedyRefetch, 0, func(_ *fakeServer, p *model.PeerState) { p.Observation.Reachable = false }, "", true},
	} {
		s := &fakeServer{obs: state.Observation{Reachable: true, Flavor: "mysql", ReadOnly: true, Executed: "0-1-50", Sources: []state.SourceStatus{{
			UUID: "p", AutoPosition: true, Retrieved: "0-1-60", Receiver: thread("no", 2003), Applier: thread("yes", 0)}}}}
		if c.reason == damaged {
			s.obs.Sources[0].Receiver, s.obs.Sources[0].Applier = thread("yes", 0), thread("no", 13121)
		}
		primary := model.PeerState{Observation: state.Observation{Reachable: true, ServerUUID: "p", Purged: "0-1-10", Executed: "0-1-90"}}
		if c.change != nil {
			c.change(s, &primary)
		}
		remediator := &Remediator{Server: s, Threads: threadstest.Owner(s, t.TempDir()), Peers: fixedPeers{state: primary}, WithCredentials: func(c mysql.SourceConfig) mysql.SourceConfig { return c }}
		err := remediator.ApplyRemedy(t.Context(), state.State{Escalation: state.Escalation{Remedy: c.remedy, Attempts: state.Attempts{Restart: c.attempts}}}.With(state.Condition{ID: c.reason}), "db1")
		if s.actions != c.wantActions || errors.Is(err, model.ErrCausePersists) != c.causePersists || (err == nil) != (c.wantActions != "") {
			t.Errorf("%s: did %q, %v", c.name, s.actions, err)
		}
	}
}
