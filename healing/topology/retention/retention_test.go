package retention

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

// fakeCluster is what gossip would know.
type fakeCluster struct{ nodes map[string]state.NodeView }

func (c *fakeCluster) View() state.View {
	return state.View{Self: "db1", Nodes: c.nodes}
}
func (c *fakeCluster) Publish(state.Report) {}

func (c *fakeCluster) editNode(name string, f func(*state.NodeView)) {
	n := c.nodes[name]
	f(&n)
	c.nodes[name] = n
}

// fakeServer purges what every replica needs at a time.
type fakeServer struct {
	purgeAt      time.Time
	queriedGTIDs []string
}

func (s *fakeServer) BinlogPurgeTime(_ context.Context, executed string) (time.Time, time.Duration, error) {
	s.queriedGTIDs = append(s.queriedGTIDs, executed)
	return s.purgeAt, 7 * 24 * time.Hour, nil
}

func healthyNode(name, source string) state.NodeView {
	n := state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: name, Class: state.ClassHealthy, Reachable: true,
		SQLAddress: name + ":3306", ServerUUID: name, Executed: "set of " + name, LagSeconds: new(0.0)}}
	if source == "" {
		n.Writable, n.LagSeconds = true, nil
	} else {
		n.Channels, n.SourceAddress, n.SourceUUID = 1, source+":3306", source
	}
	return n
}

func newTestMonitor(t *testing.T) (*Monitor, *fakeCluster, *fakeServer, *state.Observation) {
	t.Helper()
	c := &fakeCluster{map[string]state.NodeView{"db1": healthyNode("db1", ""), "db2": healthyNode("db2", "db1"), "db3": healthyNode("db3", "db2")}}
	s, seen := &fakeServer{purgeAt: time.Now().Add(5 * time.Hour)}, &state.Observation{Reachable: true}
	r, err := New(Options{Node: "db1", Interval: time.Second, MaxReportAge: 5 * time.Second, Server: s, Cluster: c,
		LastObservation: func() state.Observation { return *seen }, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return r, c, s, seen
}

// TestStoppedReplicaIsReportedAtOnce: and asked about once a minute; one that is well
// not at all, nor one that follows another node.
func TestStoppedReplicaIsReportedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, s, _ := newTestMonitor(t)
		r.check(t.Context())
		if len(s.queriedGTIDs) > 0 || r.UpcomingPurges() != nil {
			t.Fatalf("all are well, but asked for %v: %v", s.queriedGTIDs, r.UpcomingPurges())
		}
		stop := func(n *state.NodeView) { n.Class, n.LagSeconds, n.Executed = state.ClassStopped, nil, "" }
		c.editNode("db2", stop)
		c.editNode("db3", stop)
		for range 60 {
			r.check(t.Context())
			time.Sleep(time.Second)
		}
		if len(s.queriedGTIDs) != 1 || s.queriedGTIDs[0] != "set of db2" || !r.UpcomingPurges()["db2"].Equal(s.purgeAt) || len(r.UpcomingPurges()) != 1 {
			t.Errorf("asked for %v: %v", s.queriedGTIDs, r.UpcomingPurges())
		}
		r.check(t.Context())
		if len(s.queriedGTIDs) != 2 {
			t.Errorf("a minute later asked %d times", len(s.queriedGTIDs))
		}
		c.editNode("db2", func(n *state.NodeView) { n.Class, n.LagSeconds = state.ClassHealthy, new(0.0) })
		if r.check(t.Context()); r.UpcomingPurges() != nil {
			t.Errorf("it is well again: %v", r.UpcomingPurges())
		}
	})
}

// TestLaggingReplicaIsReportedWhileItFallsBehind: it is told once it is known to fall behind, and no
// longer once it catches up for a while.
func TestLaggingReplicaIsReportedWhileItFallsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, s, _ := newTestMonitor(t)
		behind := 0.0
		minutes := func(n int, gains float64) {
			for range n {
				behind += gains
				c.editNode("db2", func(n *state.NodeView) { n.Class, n.LagSeconds = state.ClassLagging, new(behind) })
				r.check(t.Context())
				time.Sleep(time.Minute)
			}
		}
		minutes(1, 3600)
		if r.UpcomingPurges() != nil {
			t.Errorf("after one look: %v", r.UpcomingPurges())
		}
		minutes(40, 30)
		if got := r.UpcomingPurges()["db2"]; got.Before(s.purgeAt.Add(time.Hour)) {
			t.Errorf("half as fast as the primary, it loses its logs at %s; they are purged at %s", got, s.purgeAt)
		}
		minutes(40, -60)
		if r.UpcomingPurges() != nil {
			t.Errorf("it catches up: %v", r.UpcomingPurges())
		}
	})
}

// TestConnectedReplicaWithUnreachableSidecarIsNotReported is no stopped replica while its server is connected.
func TestConnectedReplicaWithUnreachableSidecarIsNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, _, seen := newTestMonitor(t)
		seen.Attached = []string{"db2"}
		r.check(t.Context())
		c.editNode("db2", func(n *state.NodeView) { n.Age = time.Hour })
		if r.check(t.Context()); r.UpcomingPurges() != nil {
			t.Errorf("it is connected: %v", r.UpcomingPurges())
		}
		seen.Attached = nil
		if r.check(t.Context()); len(r.UpcomingPurges()) != 1 {
			t.Errorf("it is not: %v", r.UpcomingPurges())
		}
		c.editNode("db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = false, 1, "db3" })
		c.editNode("db3", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID, n.SourceAddress = true, 0, "", "" })
		if r.check(t.Context()); r.UpcomingPurges() != nil {
			t.Errorf("this is the primary no more: %v", r.UpcomingPurges())
		}
	})
}

// TestPastPurgeIsLoggedOnceWithoutATime: and it is said once.
func TestPastPurgeIsLoggedOnceWithoutATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, s, _ := newTestMonitor(t)
		var log strings.Builder
		r.opts.Logger, s.purgeAt = slog.New(slog.NewTextHandler(&log, nil)), time.Unix(0, 0)
		c.editNode("db2", func(n *state.NodeView) { n.Class, n.LagSeconds = state.ClassStopped, nil })
		for range 2 {
			r.check(t.Context())
			time.Sleep(queryInterval)
		}
		if said := log.String(); strings.Count(said, "have been purged") != 1 || strings.Contains(said, "1970") {
			t.Errorf("it said %q", said)
		}
	})
}
