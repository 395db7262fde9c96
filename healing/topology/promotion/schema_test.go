package promotion

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

func TestFailoverGoesAheadIfAllReplicasShareASchemaDifference(t *testing.T) {
	shared := state.Condition{ID: state.ObjectsMissing, Node: "db1", Quoted: "table shop.secret is missing", Digest: "1"}
	reports := func(conditions ...state.Condition) func(*Node) {
		return func(n *Node) { n.Report.Conditions = conditions }
	}
	changed := func(change func(*state.Condition)) func(*Node) {
		c := shared
		change(&c)
		return reports(c)
	}
	same := reports(shared)
	also := func(id state.ID) func(*Node) { return reports(shared, state.Condition{ID: id}) }
	delayed := func(n *Node) { sourceOf(n).Delay = time.Hour }
	filtered := func(n *Node) { sourceOf(n).Filters = "Replicate_Do_DB=shop" }
	down := func(n *Node) { *n = Node{Name: n.Name, UnreachableReason: "down"} }
	errant := func(n *Node) {
		same(n)
		n.Observation.Executed += ",5-2-1"
	}

	type replicas []func(*Node)
	for name, c := range map[string]struct {
		replicas replicas // db2, db3 and so on
		eligible string
		warns    bool
	}{
		"two replicas":                   {replicas{same, same}, "db2 db3", true},
		"three replicas":                 {replicas{same, same, same}, "db2 db3 db4", true},
		"one of an earlier release":      {replicas{same, changed(func(c *state.Condition) { c.Digest = "" })}, "db2 db3", true},
		"beside unchecked replicas":      {replicas{same, same, delayed, filtered}, "db2 db3", true},
		"the only replica":               {replicas{same}, "", false},
		"the only checked replica":       {replicas{same, delayed}, "", false},
		"one replica is intact":          {replicas{same, same, reports()}, "db4", false},
		"one replica is down":            {replicas{same, same, down}, "", false},
		"another difference":             {replicas{same, changed(func(c *state.Condition) { c.Quoted = "other" })}, "", false},
		"another end of a long list":     {replicas{same, changed(func(c *state.Condition) { c.Digest = "2" })}, "", false},
		"compared with another primary":  {replicas{same, changed(func(c *state.Condition) { c.Node = "db9" })}, "", false},
		"rows differ on one":             {replicas{also(state.RowsDiffer), same}, "db3", true},
		"errant transactions on one":     {replicas{errant, same}, "db3", true},
		"both have skipped transactions": {replicas{also(state.TransactionsSkipped), also(state.TransactionsSkipped)}, "", false},
		"both predate a restore":         {replicas{also(state.PredatesRestore), also(state.PredatesRestore)}, "", false},
	} {
		cluster := Cluster{Purpose: Failover, Primary: Primary{
			Name: "db1", ServerUUID: "server-id:1", LastSeen: &state.Observation{Executed: primaryGTIDs},
		}}
		for i, change := range c.replicas {
			n := healthyNode(i + 2)
			change(&n)
			cluster.Replicas = append(cluster.Replicas, n)
		}

		eligible := mustRank(cluster).Filter((*Candidate).Eligible)
		if got := strings.Join(slices.Sorted(slices.Values(eligible.Names())), " "); got != c.eligible {
			t.Errorf("%s: %q may be promoted, want %q", name, got, c.eligible)
		}
		for _, candidate := range eligible {
			warning := candidate.SchemaDifference
			if slices.Contains(candidate.Drawbacks, warning) != c.warns || strings.Contains(warning.Reason+warning.Fix, "secret") {
				t.Errorf("%s: %s has the drawbacks %+v", name, candidate.Name, candidate.Drawbacks)
			}
		}
	}

	// The primary of a switchover still has the objects, and nothing is urgent.
	for _, candidate := range rankPair(Switchover, func(db2, db3 *Node) { same(db2); same(db3) }) {
		if candidate.Eligible() {
			t.Errorf("a switchover may promote %s", candidate.Name)
		}
	}
}
