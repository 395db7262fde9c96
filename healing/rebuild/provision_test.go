package rebuild

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/healing/journal"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// gossiped is what gossip says; nothing is published.
type gossiped struct{ view state.View }

func (g *gossiped) View() state.View { return g.view }

func (g *gossiped) Publish(state.Report) {}

// besideEmpty is db2, empty and writable, beside a primary and its replica.
func besideEmpty() state.View {
	node := func(name, address string, writable bool, source string) state.NodeView {
		n := state.NodeView{Alive: true, Heard: true}
		n.Report = state.Report{Node: name, Reachable: true, Writable: writable, SQLAddress: address, ServerUUID: "uuid-" + name, SourceAddress: source}
		if source != "" {
			n.Channels = 1
		}
		return n
	}
	return state.View{Self: "db2", Nodes: map[string]state.NodeView{
		"db1": node("db1", "10.0.0.1:3306", true, ""),
		"db2": node("db2", "10.0.0.2:3306", true, ""),
		"db3": node("db3", "10.0.0.3:3306", false, "10.0.0.1:3306"),
	}}
}

// TestEmptyNodeInStop: what has become of the cluster during the copy is seen
// right before the server is closed, and again when it is.
func TestEmptyNodeInStop(t *testing.T) {
	change := func(v state.View, name string, f func(*state.NodeView)) {
		n := v.Nodes[name]
		f(&n)
		v.Nodes[name] = n
	}
	promoted := func(v state.View) {
		change(v, "db1", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceAddress = false, 1, "10.0.0.3:3306" })
		change(v, "db3", func(n *state.NodeView) { n.Writable, n.Channels, n.SourceAddress = true, 0, "" })
	}
	for name, c := range map[string]struct {
		change func(state.View)
		want   string
		final  bool // not asked again
	}{
		"nothing":          {func(state.View) {}, "", false},
		"closed meanwhile": {func(v state.View) { change(v, "db2", func(n *state.NodeView) { n.Writable = false }) }, "", false},
		"another primary":  {promoted, "the primary is db3, it was db1", true},
		"followed": {func(v state.View) {
			change(v, "db3", func(n *state.NodeView) { n.SourceAddress = "10.0.0.2:3306" })
		}, "db3 is configured to replicate from this node", false},
		"a source":            {func(v state.View) { change(v, "db2", func(n *state.NodeView) { n.Channels = 1 }) }, "has a source", false},
		"the primary, silent": {func(v state.View) { change(v, "db1", func(n *state.NodeView) { n.Age = time.Hour }) }, "0 other nodes are known to be the primary", false},
	} {
		v := besideEmpty()
		c.change(v)
		o := &Options{Options: survey.Options{Node: "db2", Policy: anyPolicy}, Cluster: &gossiped{v}}
		r := &Rebuild{o: o, manual: true, j: journal.Journal{Provision: true, Primary: "db1", Override: []string{"no-replicas-attached"}}}
		err := r.belowPrimary()
		if (err == nil) != (c.want == "") || err != nil && (!strings.Contains(err.Error(), c.want) || errors.Is(err, errChanged) != c.final) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
		if r.overridden("no-replicas-attached") {
			t.Errorf("%s: a person lets it be followed", name)
		}
	}
}

// TestEmptyServerInStop: it may be open to writers, and nothing else.
func TestEmptyServerInStop(t *testing.T) {
	r := &Rebuild{j: journal.Journal{Provision: true, UUID: "u"}}
	for name, obs := range map[string]state.Observation{
		"another server answers": {Reachable: true, ServerUUID: "other"},
		"it replicates from":     {Reachable: true, ServerUUID: "u", Sources: []state.SourceStatus{{Host: "db1", Port: 3306}}},
		"1 replicas are":         {Reachable: true, ServerUUID: "u", Attached: []string{"x"}},
	} {
		if err := r.stillAlone(t.Context(), obs); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%v, want %q", err, name)
		}
	}
}

// TestProvisionIsAPersonsAlone: whatever else begins a rebuild cannot provision,
// and nobody provisions and wipes.
func TestProvisionIsAPersonsAlone(t *testing.T) {
	for _, o := range []watchdog.Order{
		{Trigger: state.TriggerAuto, Wish: watchdog.Wish{Provision: true}},
		{Trigger: state.TriggerDrill, Wish: watchdog.Wish{Provision: true}},
		{Trigger: state.TriggerRollback, Wish: watchdog.Wish{Provision: true}},
		{Trigger: state.TriggerManual, Wish: watchdog.Wish{Provision: true, WipeFirst: true}},
	} {
		if _, err := New(&Options{}, nil, o); err == nil {
			t.Errorf("%s: %v", o.Trigger, err)
		}
	}
}

// TestProvisionIsAskedAgain: the guard is asked again right before stop.
func TestProvisionIsAskedAgain(t *testing.T) {
	r := &Rebuild{j: journal.Journal{Provision: true, Record: watchdog.Record{Trigger: state.TriggerManual}}, manual: true}
	facts := watchdog.Facts{Self: state.Observation{Reachable: true}}
	d := watchdog.Decide(watchdog.Input{Facts: &facts, Wish: r.wish()}, time.Now())
	if !slices.ContainsFunc(watchdog.Failing(d.Guards), func(g watchdog.Guard) bool { return g.ID == "provision" && r.mode().again(g.ID) }) {
		t.Errorf("failing: %+v", watchdog.Failing(d.Guards))
	}
}

// TestEmptyServerHasNothingOfItsOwn: it is not asked for plugins, and gets the donor's.
func TestEmptyServerHasNothingOfItsOwn(t *testing.T) {
	r := &Rebuild{o: &Options{}, j: journal.Journal{Provision: true, Record: watchdog.Record{Trigger: state.TriggerManual}}}
	if err := r.readExtensions(t.Context(), false); err != nil || r.extensions != nil {
		t.Errorf("%v, %v", r.extensions, err)
	}
}
