package gossip

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"resilver/watchdog/state"
)

func TestMain(m *testing.M) {
	code := m.Run()
	if code == 0 {
		err := goleak.Find()
		for range 5 { // memberlist's last probe may still be running
			if err != nil {
				err = goleak.Find()
			}
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// syncBuffer collects log lines from several goroutines.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

var testKey = bytes.Repeat([]byte{7}, 32)

func testOptions(name string) Options {
	return Options{Name: name, Cluster: "orders", Bind: "127.0.0.1", Keys: [][]byte{testKey},
		PeerAddress: name + ":7374", RaftID: name + "#1", Version: "1.0",
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()}
}

func startNode(t *testing.T, o Options) *Gossip {
	t.Helper()
	g, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Stop)
	return g
}

// eventually fails the test unless ok returns true within 15 s.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(15 * time.Second)
	for !ok() {
		if time.Now().After(deadline) {
			t.Fatalf("not within 15 s: %s", what)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// gossipAddress returns the host:port at which other nodes reach g.
func gossipAddress(g *Gossip) string { return g.View().Nodes[g.opts.Name].Address }

// sawNameConflict reports whether g has seen another node use its name.
func sawNameConflict(g *Gossip) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.lastNameConflict.IsZero()
}

// aliveNames returns the names of the members that g considers alive, sorted and separated by spaces.
func aliveNames(g *Gossip) string {
	var names []string
	for _, m := range g.Members() {
		if m.Alive {
			names = append(names, m.Name)
		}
	}
	return strings.Join(names, " ")
}

// Three nodes on real sockets find each other, although two of them know only the first. Every node receives every
// report, but a long report arrives without its GTID set.
func TestThreeNodesShareReports(t *testing.T) {
	t.Parallel()
	a := startNode(t, testOptions("db1"))
	nodes := []*Gossip{a}
	for _, name := range []string{"db2", "db3"} {
		o := testOptions(name)
		o.Join = []string{gossipAddress(a)}
		nodes = append(nodes, startNode(t, o))
	}
	for _, g := range nodes {
		eventually(t, "all alive", func() bool { return aliveNames(g) == "db1 db2 db3" })
		if m := g.Members()[1]; m.PeerAddress != "db2:7374" || m.RaftID != "db2#1" || m.Version != "1.0" {
			t.Errorf("db2 is told of as %+v", m)
		}
	}
	long := strings.Repeat("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-77,", 100)
	nodes[1].Publish(state.Report{Health: state.HealthHealthy, Executed: "u:1-5"})
	nodes[2].Publish(state.Report{Health: state.HealthBroken, Executed: long})
	for _, g := range nodes {
		eventually(t, "reports everywhere", func() bool {
			v := g.View().Nodes
			two, three := v["db2"], v["db3"]
			return two.Fresh(5*time.Second) && two.Health == state.HealthHealthy && two.Executed == "u:1-5" &&
				three.Fresh(5*time.Second) && three.Health == state.HealthBroken
		})
	}
	if got := nodes[2].View().Nodes["db3"].Executed; got != long {
		t.Error("a node's view of itself is not whole")
	}
	if got := a.View().Nodes["db3"].Executed; got != "" {
		t.Errorf("a GTID set of %d bytes arrived in a packet", len(got))
	}
	if v := a.View(); v.Self != "db1" || !v.Nodes["db1"].Alive || v.Nodes["db1"].HasReport || v.Nodes["db1"].Address != gossipAddress(a) {
		t.Errorf("view of itself: %+v", v.Nodes["db1"])
	}
	nodes[1].Stop()
	eventually(t, "the stopped node is seen dead", func() bool { return aliveNames(a) == "db1 db3" })
	if n := a.View().Nodes["db2"]; n.Alive || !n.HasReport || n.GoneSince.IsZero() || time.Since(n.GoneSince.Time) > time.Minute {
		t.Errorf("the dead node's last report is lost: %+v", n)
	}
}

// memberlist itself never reconnects after a long network partition.
func TestNodesRejoinAfterPartition(t *testing.T) {
	for _, cut := range []time.Duration{25 * time.Second, 2 * time.Minute} {
		t.Run(cut.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { partitionThenRejoin(t, cut) })
		})
	}
}

func partitionThenRejoin(t *testing.T, cut time.Duration) {
	n := newMemNetwork()
	var nodes []*Gossip
	seeds := []string{"10.0.0.1:7373", "10.0.0.2:7373", "10.0.0.3:7373"}
	for i := 1; i <= 3; i++ {
		o := testOptions(fmt.Sprintf("db%d", i))
		o.Join = seeds
		o.transport = n.add(fmt.Sprintf("10.0.0.%d", i))
		g, err := New(o)
		if err != nil {
			t.Fatal(err)
		}
		if err := g.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, g)
	}
	publish := func(seconds int) {
		for range seconds {
			for _, g := range nodes {
				g.Publish(state.Report{Health: state.HealthHealthy})
			}
			time.Sleep(time.Second)
		}
	}
	publish(10)
	for _, g := range nodes {
		if aliveNames(g) != "db1 db2 db3" {
			t.Fatalf("%s sees %q", g.opts.Name, aliveNames(g))
		}
		for name, v := range g.View().Nodes {
			if !v.Fresh(3 * time.Second) {
				t.Errorf("%s: report of %s is %s old", g.opts.Name, name, v.Age)
			}
		}
	}
	n.isolate(seeds[2], true)
	publish(int(cut.Seconds()))
	if got := aliveNames(nodes[0]) + " / " + aliveNames(nodes[2]); got != "db1 db2 / db3" {
		t.Errorf("during the cut: %s", got)
	}
	if v := nodes[0].View().Nodes["db3"]; v.Alive || v.Age < cut-5*time.Second {
		t.Errorf("the report of the node cut off: alive %v, %s old", v.Alive, v.Age)
	}
	for name, v := range nodes[2].View().Nodes {
		if gone := time.Since(v.GoneSince.Time); name != "db3" && (gone > cut || gone < cut-20*time.Second) {
			t.Errorf("the node cut off misses %s for %s of %s", name, gone, cut)
		}
	}
	n.isolate(seeds[2], false)
	publish(45)
	for _, g := range nodes {
		if aliveNames(g) != "db1 db2 db3" {
			t.Errorf("after mending %s sees %q", g.opts.Name, aliveNames(g))
		}
		if sawNameConflict(g) {
			t.Errorf("%s takes itself for a twin", g.opts.Name)
		}
	}
	for _, g := range nodes {
		g.Stop()
	}
	time.Sleep(time.Minute) // let memberlist's last probes finish
}

// A configured node that has never joined is listed by its address. A node that is alive or has died is not listed.
func TestNeverSeenListsOnlyNodesThatNeverJoined(t *testing.T) {
	b := startNode(t, testOptions("db2"))
	o := testOptions("db1")
	o.Join = []string{gossipAddress(b), "127.0.0.1:1", "nowhere.invalid:7373"}
	a := startNode(t, o)
	never := o.Join[1:]
	eventually(t, "db2 is heard, the others are not", func() bool { return slices.Equal(a.NeverSeenSeeds(), never) })
	b.Stop()
	eventually(t, "db2 is dead", func() bool { return aliveNames(a) == "db1" })
	if got := a.NeverSeenSeeds(); !slices.Equal(got, never) {
		t.Errorf("never heard: %v, want %v", got, never)
	}
}

func TestReportsAreAcceptedAfterRestartWithClockSetBack(t *testing.T) {
	r := newReportStore("db1", 1200)
	other := newReportStore("db2", 1200)
	before := reportMessage{Incarnation: r.incarnation + int64(time.Hour), InstanceID: 1, Report: state.Report{Node: "db1", Seq: 900}}
	other.merge(before, time.Now())
	if v := r.merge(before, time.Now()); v != reportIgnored {
		t.Fatalf("its own earlier life is %v", v)
	}
	if _, err := r.publish(state.Report{Health: state.HealthHealthy}); err != nil {
		t.Fatal(err)
	}
	if v := other.merge(r.byNode["db1"].reportMessage, time.Now()); v != reportAccepted {
		t.Errorf("the report of the new life is %v", v)
	}
	// A sidecar that overtakes this one again must be running, because it has reacted to the raised incarnation.
	if v := r.merge(reportMessage{Incarnation: r.incarnation + 1, InstanceID: 1, Report: state.Report{Node: "db1", Seq: 1}}, time.Now()); v != reportNameConflict {
		t.Errorf("a living twin is %v", v)
	}
}

func TestStateExchangePreservesReportAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newReportStore("a", 1200), newReportStore("b", 1200)
		a.merge(reportMessage{Incarnation: 1, Report: state.Report{Node: "c", Seq: 1}}, time.Now())
		time.Sleep(time.Minute)
		all, err := a.encodeAll(time.Now())
		if err != nil {
			t.Fatal(err)
		}
		g := &Gossip{reports: b, log: slog.New(slog.DiscardHandler)}
		if g.metrics, err = newMetrics(prometheus.NewRegistry(), g); err != nil {
			t.Fatal(err)
		}
		delegate{g: g}.MergeRemoteState(all, false)
		time.Sleep(time.Second)
		b.forEach(time.Now(), func(rep state.Report, age time.Duration, _ state.HeardRun) {
			if rep.Node != "c" || age != 61*time.Second {
				t.Errorf("report of %s is %s old", rep.Node, age)
			}
		})
		time.Sleep(forgetAfter)
		if all, err = b.encodeAll(time.Now()); err != nil || string(all) != "[]" {
			t.Errorf("after a day: %s, %v", all, err)
		}
	})
}

func TestDuplicateNodeNameIsDetected(t *testing.T) {
	t.Parallel()
	a := startNode(t, testOptions("db1"))
	o := testOptions("db2")
	o.Join = []string{gossipAddress(a)}
	first := startNode(t, o)
	eventually(t, "joined", func() bool { return aliveNames(a) == "db1 db2" })
	o.Registerer = prometheus.NewRegistry()
	second := startNode(t, o)
	eventually(t, "the second sees its twin", func() bool { return sawNameConflict(second) })
	eventually(t, "the first sees its twin", func() bool {
		first.Publish(state.Report{Health: state.HealthHealthy})
		second.Publish(state.Report{Health: state.HealthHealthy})
		return sawNameConflict(first)
	})
	if sawNameConflict(a) {
		t.Error("a bystander takes itself for a twin")
	}
}

// A second close made Alertmanager panic.
func TestStopIsIdempotent(t *testing.T) {
	g, err := New(testOptions("db1"))
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	g.Stop()
	g.Stop()
	if err := g.Start(t.Context()); err == nil {
		t.Error("started after the end")
	}
	never, err := New(testOptions("db2"))
	if err != nil {
		t.Fatal(err)
	}
	never.Stop()
	never.Stop()
}

func TestNewRejectsInvalidOptions(t *testing.T) {
	for name, change := range map[string]func(*Options){
		"no name":           func(o *Options) { o.Name = "" },
		"metadata too long": func(o *Options) { o.RaftID = strings.Repeat("x", memberlist.MetaMaxSize) },
		"no logger":         func(o *Options) { o.Logger = nil },
	} {
		o := testOptions("db1")
		change(&o)
		if _, err := New(o); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestStartFailsIfPortIsInUse(t *testing.T) {
	a := startNode(t, testOptions("db1"))
	o := testOptions("db2")
	_, port, _ := strings.Cut(gossipAddress(a), ":")
	if _, err := fmt.Sscan(port, &o.Port); err != nil {
		t.Fatal(err)
	}
	g, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Start(context.Background()); err == nil || !strings.Contains(err.Error(), "open the gossip port") {
		t.Errorf("start on a taken port: %v", err)
	}
	g.Stop()
}

func TestParseLogLine(t *testing.T) {
	for line, want := range map[string]struct {
		level slog.Level
		text  string
	}{
		"[ERR] memberlist: Failed":     {slog.LevelError, "Failed"},
		"[ERROR] memberlist: Failed":   {slog.LevelError, "Failed"},
		"[WARN] memberlist: odd\n":     {slog.LevelWarn, "odd"},
		"[INFO] memberlist: Suspect":   {slog.LevelInfo, "Suspect"},
		"[DEBUG] memberlist: noise":    {slog.LevelDebug, "noise"},
		"Err: Could not set":           {slog.LevelWarn, "Err: Could not set"},
		"[ERR] Failed to shutdown":     {slog.LevelError, "Failed to shutdown"},
		"[db1] has [brackets] at ends": {slog.LevelWarn, "has [brackets] at ends"},
	} {
		if level, text := parseLogLine(line); level != want.level || text != want.text {
			t.Errorf("%q: %v %q", line, level, text)
		}
	}
}
