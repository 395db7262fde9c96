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

// cluster is what gossip would know.
type cluster struct{ nodes map[string]state.NodeView }

func (c *cluster) View() state.View {
	return state.View{Self: "db1", Nodes: c.nodes}
}
func (c *cluster) Publish(state.Report) {}

func (c *cluster) change(name string, f func(*state.NodeView)) {
	n := c.nodes[name]
	f(&n)
	c.nodes[name] = n
}

// server purges what every replica needs at a time.
type server struct {
	until time.Time
	asked []string
}

func (s *server) BinlogPurgeTime(_ context.Context, executed string) (time.Time, time.Duration, error) {
	s.asked = append(s.asked, executed)
	return s.until, 7 * 24 * time.Hour, nil
}

func node(name, source string) state.NodeView {
	n := state.NodeView{Alive: true, HasReport: true, Report: state.Report{Node: name, Class: state.ClassHealthy, Reachable: true,
		SQLAddress: name + ":3306", ServerUUID: name, Executed: "set of " + name, LagSeconds: new(0.0)}}
	if source == "" {
		n.Writable, n.LagSeconds = true, nil
	} else {
		n.Channels, n.SourceAddress, n.SourceUUID = 1, source+":3306", source
	}
	return n
}

func world(t *testing.T) (*Monitor, *cluster, *server, *state.Observation) {
	t.Helper()
	c := &cluster{map[string]state.NodeView{"db1": node("db1", ""), "db2": node("db2", "db1"), "db3": node("db3", "db2")}}
	s, seen := &server{until: time.Now().Add(5 * time.Hour)}, &state.Observation{Reachable: true}
	r, err := New(Options{Node: "db1", Interval: time.Second, MaxReportAge: 5 * time.Second, Server: s, Cluster: c,
		LastObservation: func() state.Observation { return *seen }, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return r, c, s, seen
}

// TestAStoppedReplicaIsSeenAtOnce: and asked about once a minute; one that is well
// not at all, nor one that follows another node.
func TestAStoppedReplicaIsSeenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, s, _ := world(t)
		r.check(t.Context())
		if len(s.asked) > 0 || r.UpcomingPurges() != nil {
			t.Fatalf("all are well, but asked for %v: %v", s.asked, r.UpcomingPurges())
		}
		stop := func(n *state.NodeView) { n.Class, n.LagSeconds, n.Executed = state.ClassStopped, nil, "" }
		c.change("db2", stop)
		c.change("db3", stop)
		for range 60 {
			r.check(t.Context())
			time.Sleep(time.Second)
		}
		if len(s.asked) != 1 || s.asked[0] != "set of db2" || !r.UpcomingPurges()["db2"].Equal(s.until) || len(r.UpcomingPurges()) != 1 {
			t.Errorf("asked for %v: %v", s.asked, r.UpcomingPurges())
		}
		r.check(t.Context())
		if len(s.asked) != 2 {
			t.Errorf("a minute later asked %d times", len(s.asked))
		}
		c.change("db2", func(n *state.NodeView) { n.Class, n.LagSeconds = state.ClassHealthy, new(0.0) })
		if r.check(t.Context()); r.UpcomingPurges() != nil {
			t.Errorf("it is well again: %v", r.UpcomingPurges())
		}
	})
}

// TestASlowReplicaIsMeasured: it is told once it is known to fall behind, and no
// longer once it catches up for a while.
func TestASlowReplicaIsMeasured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, s, _ := world(t)
		behind := 0.0
		minutes := func(n int, gains float64) {
			for range n {
				behind += gains
				c.change("db2", func(n *state.NodeView) { n.Class, n.LagSeconds = state.ClassLagging, new(behind) })
				r.check(t.Context())
				time.Sleep(time.Minute)
			}
		}
		minutes(1, 3600)
		if r.UpcomingPurges() != nil {
			t.Errorf("after one look: %v", r.UpcomingPurges())
		}
		minutes(40, 30)
		if got := r.UpcomingPurges()["db2"]; got.Before(s.until.Add(time.Hour)) {
			t.Errorf("half as fast as the primary, it loses its logs at %s; they are purged at %s", got, s.until)
		}
		minutes(40, -60)
		if r.UpcomingPurges() != nil {
			t.Errorf("it catches up: %v", r.UpcomingPurges())
		}
	})
}

// TestASilentSidecar is no stopped replica while its server is connected.
func TestASilentSidecar(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, _, seen := world(t)
		seen.Attached = []string{"db2"}
		r.check(t.Context())
		c.change("db2", func(n *state.NodeView) { n.Age = time.Hour })
		if r.check(t.Context()); r.UpcomingPurges() != nil {
			t.Errorf("it is connected: %v", r.UpcomingPurges())
		}
		seen.Attached = nil
		if r.check(t.Context()); len(r.UpcomingPurges()) != 1 {
			t.Errorf("it is not: %v", r.UpcomingPurges())
		}
		c.change("db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID = false, 1, "db3" })
		c.change("db3", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceUUID, n.SourceAddress = true, 0, "", "" })
		if r.check(t.Context()); r.UpcomingPurges() != nil {
			t.Errorf("this is the primary no more: %v", r.UpcomingPurges())
		}
	})
}

// TestPurgedAlreadyHasNoTime: and it is said once.
func TestPurgedAlreadyHasNoTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, s, _ := world(t)
		var log strings.Builder
		r.opts.Logger, s.until = slog.New(slog.NewTextHandler(&log, nil)), time.Unix(0, 0)
		c.change("db2", func(n *state.NodeView) { n.Class, n.LagSeconds = state.ClassStopped, nil })
		for range 2 {
			r.check(t.Context())
			time.Sleep(queryInterval)
		}
		if said := log.String(); strings.Count(said, "have been purged") != 1 || strings.Contains(said, "1970") {
			t.Errorf("it said %q", said)
		}
	})
}
