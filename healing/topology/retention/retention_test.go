package retention

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// fakeCluster holds the nodes as gossip reports them.
type fakeCluster struct{ nodes map[string]state.NodeView }

func (c *fakeCluster) View() state.View {
	return state.View{Self: "db1", Nodes: c.nodes}
}

func (cluster *fakeCluster) editNode(name string, f func(*state.NodeView)) {
	n := cluster.nodes[name]
	f(&n)
	cluster.nodes[name] = n
}

// fakeServer reports the same purge time for every GTID set, and records the sets that it was asked about.
type fakeServer struct {
	purgeAt      time.Time
	queriedGTIDs []string
}

func (server *fakeServer) BinlogPurgeTime(_ context.Context, executed string) (time.Time, time.Duration, error) {
	server.queriedGTIDs = append(server.queriedGTIDs, executed)
	return server.purgeAt, 7 * 24 * time.Hour, nil
}

// healthyNode returns the gossip entry of a healthy replica of source, or of the primary if source is empty.
func healthyNode(name, source string) state.NodeView {
	n := state.NodeView{Alive: true, HasReport: true, Report: state.Report{
		Node:       name,
		Class:      state.ClassHealthy,
		Reachable:  true,
		SQLAddress: name + ":3306",
		ServerUUID: name,
		Executed:   "set of " + name,
	}}
	if source == "" {
		n.Writable = true
		return n
	}

	n.LagSeconds = new(0.0)
	n.Channels = 1
	n.SourceAddress = source + ":3306"
	n.SourceUUID = source
	return n
}

// newTestMonitor returns the monitor of db1, the primary of the chain db1 -> db2 -> db3, and the fakes that it reads.
func newTestMonitor(t *testing.T) (testMonitor, *fakeCluster, *fakeServer, *state.Observation) {
	t.Helper()
	cluster := &fakeCluster{map[string]state.NodeView{
		"db1": healthyNode("db1", ""),
		"db2": healthyNode("db2", "db1"),
		"db3": healthyNode("db3", "db2"),
	}}
	server := &fakeServer{purgeAt: time.Now().Add(5 * time.Hour)}
	obs := &state.Observation{Reachable: true}

	return testMonitor{New(server, slog.New(slog.DiscardHandler)), cluster, obs}, cluster, server, obs
}

// TestStoppedReplicaIsReportedAtOnce also checks that the purge time is queried once a minute, and never for a healthy
// replica or for a replica of another node.
func TestStoppedReplicaIsReportedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		monitor, cluster, server, _ := newTestMonitor(t)
		monitor.check(t.Context())
		if len(server.queriedGTIDs) > 0 || monitor.UpcomingPurges() != nil {
			t.Fatalf("all replicas are healthy, but the monitor queried %v: %v", server.queriedGTIDs, monitor.UpcomingPurges())
		}
		stop := func(n *state.NodeView) { n.Class, n.LagSeconds, n.Executed = state.ClassStopped, nil, "" }
		cluster.editNode("db2", stop)
		cluster.editNode("db3", stop)
		for range 60 {
			monitor.check(t.Context())
			time.Sleep(time.Second)
		}
		if len(server.queriedGTIDs) != 1 || server.queriedGTIDs[0] != "set of db2" || !monitor.UpcomingPurges()["db2"].Equal(server.purgeAt) || len(monitor.UpcomingPurges()) != 1 {
			t.Errorf("asked for %v: %v", server.queriedGTIDs, monitor.UpcomingPurges())
		}
		monitor.check(t.Context())
		if len(server.queriedGTIDs) != 2 {
			t.Errorf("a minute later asked %d times", len(server.queriedGTIDs))
		}
		cluster.editNode("db2", func(n *state.NodeView) { n.Class, n.LagSeconds = state.ClassHealthy, new(0.0) })
		monitor.check(t.Context())
		if monitor.UpcomingPurges() != nil {
			t.Errorf("db2 is healthy again: %v", monitor.UpcomingPurges())
		}
	})
}

// TestLaggingReplicaIsReportedWhileItFallsBehind checks that the report starts once the lag is known to grow, and ends
// once it has shrunk for a while.
func TestLaggingReplicaIsReportedWhileItFallsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		monitor, cluster, server, _ := newTestMonitor(t)
		lagSeconds := 0.0
		runMinutes := func(n int, lagPerMinute float64) {
			for range n {
				lagSeconds += lagPerMinute
				cluster.editNode("db2", func(n *state.NodeView) { n.Class, n.LagSeconds = state.ClassLagging, new(lagSeconds) })
				monitor.check(t.Context())
				time.Sleep(time.Minute)
			}
		}
		runMinutes(1, 3600)
		if monitor.UpcomingPurges() != nil {
			t.Errorf("after one check: %v", monitor.UpcomingPurges())
		}
		runMinutes(40, 30)
		if got := monitor.UpcomingPurges()["db2"]; got.Before(server.purgeAt.Add(time.Hour)) {
			t.Errorf("half as fast as the primary, it loses its logs at %s; they are purged at %s", got, server.purgeAt)
		}
		runMinutes(40, -60)
		if monitor.UpcomingPurges() != nil {
			t.Errorf("db2 catches up: %v", monitor.UpcomingPurges())
		}
	})
}

func TestConnectedReplicaWithUnreachableSidecarIsNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		monitor, cluster, _, obs := newTestMonitor(t)
		obs.Attached = []string{"db2"}
		monitor.check(t.Context())
		cluster.editNode("db2", func(n *state.NodeView) { n.Age = time.Hour })
		monitor.check(t.Context())
		if monitor.UpcomingPurges() != nil {
			t.Errorf("db2 is connected: %v", monitor.UpcomingPurges())
		}
		obs.Attached = nil
		monitor.check(t.Context())
		if len(monitor.UpcomingPurges()) != 1 {
			t.Errorf("db2 is disconnected: %v", monitor.UpcomingPurges())
		}
		cluster.editNode("db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = false, 1, "db3" })
		cluster.editNode("db3", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID, n.SourceAddress = true, 0, "", "" })
		monitor.check(t.Context())
		if monitor.UpcomingPurges() != nil {
			t.Errorf("db1 is no longer the primary: %v", monitor.UpcomingPurges())
		}
	})
}

func TestPastPurgeIsLoggedOnceWithoutATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		monitor, cluster, server, _ := newTestMonitor(t)
		var log strings.Builder
		monitor.log, server.purgeAt = slog.New(slog.NewTextHandler(&log, nil)), time.Unix(0, 0)
		cluster.editNode("db2", func(n *state.NodeView) { n.Class, n.LagSeconds = state.ClassStopped, nil })
		for range 2 {
			monitor.check(t.Context())
			time.Sleep(queryInterval)
		}
		if logged := log.String(); strings.Count(logged, "have been purged") != 1 || strings.Contains(logged, "1970") {
			t.Errorf("the log is %q", logged)
		}
	})
}

type testMonitor struct {
	*Monitor
	cluster *fakeCluster
	local   *state.Observation
}

func (m testMonitor) check(ctx context.Context) {
	m.Poll(ctx, &pass.Result{Snapshot: pass.Snapshot{View: m.cluster.View(), Local: *m.local, Policy: policy.Policy{MaxReportAge: 5 * time.Second}}})
}
