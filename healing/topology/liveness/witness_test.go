package liveness

import (
	"context"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

func TestPortWitnessConnectsOnlyWhileAReplicaCannot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cannotConnectTo string
		var connectErr error
		connects := 0
		witness := PortWitness{
			View: func() state.View {
				return state.View{Primary: &state.PrimaryRecord{Node: "db1"}, Nodes: map[string]state.NodeView{
					"db1": {Alive: true, Report: state.Report{Node: "db1", SQLAddress: "db1:3306"}},
					"db2": {Alive: true, Report: state.Report{Node: "db2", CannotConnectTo: cannotConnectTo}},
				}}
			},
			Connect: func(context.Context, string) error { connects++; return connectErr },
		}
		expect := func(when, reached string, wantConnects int) {
			t.Helper()
			time.Sleep(quietInterval)
			witness.test(t.Context())
			if witness.Reached() != reached || connects != wantConnects {
				t.Errorf("%s: reports %q after %d connections", when, witness.Reached(), connects)
			}
		}

		expect("all is well", "", 0)
		cannotConnectTo = "db1"
		expect("only the replica cannot connect", "db1", 1)
		connectErr = &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		expect("neither can connect", "", 2)
		cannotConnectTo = ""
		expect("the replica connects again", "", 2)
	})
}
