package replication

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

func TestReceiverReconnectsOnlyIfSafe(t *testing.T) {
	type world struct {
		*fakeServer
		primary state.Observation
		record  *state.PrimaryRecord
	}
	for name, c := range map[string]struct {
		change func(*world)
		want   int // reconnects in 10 s, if none of them helps
	}{
		"the primary is back, still read-only": {func(*world) {}, 3},
		"the primary is down":                  {func(w *world) { w.primary.Reachable = false }, 0},
		"the primary lost transactions":        {func(w *world) { w.primary.Executed = modeltest.GTIDs("p:1-8,r:1") }, 0},
		"errant transactions":                  {func(w *world) { w.primary.Executed = modeltest.GTIDs("p:1-9") }, 3},
		"another source":                       {func(w *world) { w.obs.Sources[0].UUID = "x" }, 0},
		"the receiver was stopped":             {func(w *world) { w.obs.Sources[0].Receiver.Running = state.ThreadStopped }, 0},
		"the login is refused":                 {func(w *world) { w.loginErr = mysql.ErrLoginRefused }, 0},
		"the receiver's login was refused":     {func(w *world) { w.obs.Sources[0].Receiver.Errno = 1045 }, 0},
		"the TLS handshake was cut short":      {func(w *world) { w.obs.Sources[0].Receiver.Errno = 2026 }, 3},
		"the key exchange was cut short":       {func(w *world) { w.obs.Sources[0].Receiver.Errno = 2061 }, 3},
		"a failover":                           {func(w *world) { w.record.RoleChange = &state.RoleChange{Stage: state.StageLeaseExpiring} }, 0},
		"paused":                               {func(w *world) { w.record = nil }, 0},
		"MySQL keeps its relay logs":           {func(w *world) { w.obs.Sources[0].Applier.Running = state.ThreadStopped }, 3},
		"MariaDB would discard its relay logs": {func(w *world) {
			w.obs.Flavor, w.obs.Sources[0].Applier.Running = "mariadb", state.ThreadStopped
		}, 0},
	} {
		w := &world{
			fakeServer: &fakeServer{obs: state.Observation{Reachable: true, ReadOnly: true, Flavor: "mysql", ServerUUID: modeltest.UUID("r"), Executed: modeltest.GTIDs("r:1"),
				Sources: []state.SourceStatus{{UUID: modeltest.UUID("p"), AutoPosition: true, Retrieved: modeltest.GTIDs("p:9"),
					Receiver: state.ThreadStatus{Running: state.ThreadConnecting}, Applier: state.ThreadStatus{Running: state.ThreadRunning}}}}},
			primary: state.Observation{Reachable: true, ReadOnly: true, ServerUUID: modeltest.UUID("p"), Executed: modeltest.GTIDs("p:1-9,r:1")},
			record:  &state.PrimaryRecord{Node: "db1", ServerUUID: modeltest.UUID("p")},
		}
		c.change(w)
		got := 0
		r := &Reconnector{
			Remediator: &Remediator{Server: w.fakeServer, Peers: fixedPeers{state: model.PeerState{Observation: w.primary}},
				WithCredentials: func(c mysql.SourceConfig) mysql.SourceConfig { return c }},
			LastObservation: func() state.Observation { return w.obs }, Primary: func() *state.PrimaryRecord { return w.record },
			Reconnect: func(context.Context) error { got++; return nil }, Logger: slog.New(slog.DiscardHandler),
		}
		start := time.Now()
		for since := time.Duration(0); since < 10*time.Second; since += reconnectInterval {
			_ = r.step(t.Context(), start.Add(since))
		}
		if got != c.want {
			t.Errorf("%s: %d reconnects, want %d", name, got, c.want)
		}
	}
}
