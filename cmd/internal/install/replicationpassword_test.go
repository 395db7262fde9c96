package install

import (
	"context"
	"strings"
	"testing"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/watchdog/state"
)

// passwordPlanner plans a password change on db1, which has one source. The other nodes are named.
func passwordPlanner(source state.SourceStatus, others ...string) *planner {
	b := &bundle.Bundle{Bootstrap: &bundle.Bootstrap{}, Nodes: []bundle.Node{{Name: "db1"}}}
	for _, name := range others {
		b.Nodes = append(b.Nodes, bundle.Node{Name: name})
	}

	s := &Server{Observation: state.Observation{Reachable: true, ReadOnly: true, Sources: []state.SourceStatus{source}}}
	p := &planner{
		Options: Options{Bundle: b, Server: s, NewReplicationPassword: true},
		Plan:    Plan{Node: "db1", Role: RoleUnchanged, Config: &config.Config{}},
	}
	p.Config.MySQL.Replication.User = bundle.ReplicationUser
	return p
}

func TestPasswordChangePreconditions(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // so that a refusal does not wait for the peers

	denied := state.ThreadStatus{Running: state.ThreadStopped, Errno: 1045}
	for name, c := range map[string]struct {
		receiver                    state.ThreadStatus
		others, responding, refusal string
	}{
		"all respond":      {receiver: denied, others: "db2 arb", responding: "db2 arb"},
		"arbiter down":     {receiver: denied, others: "db2 arb", responding: "db2", refusal: "arb is unreachable"},
		"one of five down": {receiver: denied, others: "db2 db3 db4 db5", responding: "db2 db3 db4"},
		"two nodes":        {receiver: denied, others: "db2", responding: "db2"},
		"stopped manually": {receiver: state.ThreadStatus{Running: state.ThreadStopped}, others: "db2", responding: "db2", refusal: "START REPLICA"},
	} {
		p := passwordPlanner(state.SourceStatus{Receiver: c.receiver}, strings.Fields(c.others)...)
		p.QueryPeers = func(context.Context, *config.Config) PeerInfo {
			peers := PeerInfo{ClockOffsets: map[string]time.Duration{}}
			for node := range strings.FieldsSeq(c.responding) {
				peers.ClockOffsets[node] = 0
			}
			return peers
		}

		err := p.checkPasswordChange(ctx)
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %v, want %q", name, err, c.refusal)
		}
	}
}

// TestPasswordChangeWithExternalSource matters because the source may be another resilver cluster, whose account has
// the same name.
func TestPasswordChangeWithExternalSource(t *testing.T) {
	p := passwordPlanner(state.SourceStatus{User: bundle.ReplicationUser}, "db2")
	p.Server.Observation.ReadOnly = false
	if err := p.checkPasswordChange(t.Context()); err == nil || !strings.Contains(err.Error(), "neither") {
		t.Errorf("a writable server that no sidecar reports as the primary: %v", err)
	}

	p.externalSource = true
	_, changesSource, _ := p.sourceWithNewPassword(t.Context())
	if err := p.checkPasswordChange(t.Context()); err != nil || !p.isCurrentPrimary() || changesSource {
		t.Errorf("%v; primary: %t, changes the source's password: %t", err, p.isCurrentPrimary(), changesSource)
	}
}
