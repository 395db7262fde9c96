package proxysql

import (
	"fmt"
	"strings"
	"testing"

	"resilver/config"
)

var testHostgroups = config.ProxySQLHostgroups{Writer: 10, Reader: 20}

var healths = map[string]health{
	"primary":     {primary: pass, replica: fail},
	"promoted":    {primary: pass, replica: pass}, // the answer of /replica is outdated
	"draining":    {primary: pass, replica: fail, drain: 1},
	"demoting":    {primary: fail, replica: fail, drain: 1},
	"replica":     {primary: fail, replica: pass},
	"lagging":     {primary: fail, replica: lagging},
	"broken":      {primary: fail, replica: fail},
	"unreachable": {},
}

var statusLetters = map[byte]status{'O': online, 'S': offlineSoft, 'H': offlineHard}

func testServer(i int) server {
	return server{fmt.Sprint("db", i+1), fmt.Sprint("db", i+1, ".invalid"), 3306}
}

// tableOf parses "OHH SOO": the statuses of db1 to db3 in the writer hostgroup, then in the reader hostgroup.
// A dash is a missing row.
func tableOf(text string) table {
	result := table{}
	for group, letters := range strings.Fields(text) {
		for i := range len(letters) {
			if s, found := statusLetters[letters[i]]; found {
				result[testServer(i).keyIn(10*(group+1))] = row{configured: s, runtime: s}
			}
		}
	}
	return result
}

// letters is the inverse of tableOf.
func (t table) letters() string {
	text := []byte("--- ---")
	for group := range 2 {
		for i := range 3 {
			for letter, s := range statusLetters {
				if t[testServer(i).keyIn(10*(group+1))].runtime == s {
					text[4*group+i] = letter
				}
			}
		}
	}
	return string(text)
}

func (t table) apply(changes []assignment) {
	for _, change := range changes {
		r := t[change.rowKey]
		r.configured, r.runtime = change.status, change.status
		t[change.rowKey] = r
	}
}

func nodesOf(text string) (nodes []observation) {
	for i, name := range strings.Fields(text) {
		nodes = append(nodes, observation{testServer(i), healths[name]})
	}
	return nodes
}

func TestPlan(t *testing.T) {
	for _, c := range []struct{ name, nodes, before, want string }{
		{"first start", "primary replica replica", "HHH HHH", "OHH HOO"},
		{"no rows", "primary replica replica", "--- ---", "O-- -OO"},
		{"everything was online", "primary replica replica", "OOO OOO", "OHH SOO"},

		{"drain begins", "draining replica replica", "OHH HOO", "SHH HOO"},
		{"drain includes reads", "draining lagging broken", "OHH OSS", "SHH SSS"},
		{"primary becomes read-only", "demoting replica replica", "SHH HOO", "SHH HOO"},
		{"switchover ends", "demoting promoted replica", "SHH HOO", "HOH HSO"},
		{"switchover ends before the old primary answers", "draining promoted replica", "SHH HOO", "HOH HSO"},
		{"former primary replicates", "replica primary replica", "HOH HSO", "HOH OSO"},
		{"switchover is aborted", "primary replica replica", "SHH HOO", "OHH HOO"},
		{"sidecar is lost during the drain", "unreachable replica replica", "SHH HOO", "SHH HOO"},
		{"ProxySQL starts with an old writer during a drain", "draining unreachable replica", "HOH HOO", "HHH HHO"},

		{"primary is fenced", "broken replica replica", "OHH HOO", "SHH HOO"},
		{"primary is unreachable", "unreachable replica replica", "OHH HOO", "OHH HOO"},
		{"failover", "unreachable promoted replica", "OHH HOO", "HOH HSO"},
		{"failover from a primary that served reads", "unreachable primary broken", "OHH OSS", "HOH HOS"},
		{"long outage", "unreachable lagging broken", "OHH HSO", "OHH HOS"},
		{"no sidecar is reachable", "unreachable unreachable unreachable", "OOS SOH", "OOS SOH"},

		{"two claims leave the writer in place", "primary primary replica", "HOH HHO", "HOH HHO"},
		{"two claims without a writer", "primary primary replica", "SHH HHO", "SHH HHO"},
		{"two claims and two writers", "primary primary replica", "OOH HHO", "SSH HHO"},
		{"two claims against an unreachable writer", "primary primary unreachable", "HHO HHH", "HHH HHH"},

		{"broken replica", "primary broken replica", "OHH HOO", "OHH HSO"},
		{"lagging replica", "primary lagging replica", "OHH HOO", "OHH HSO"},
		{"unreachable replicas stay as they are", "primary unreachable unreachable", "OHH HOS", "OHH OOS"},
		{"primary serves reads", "primary broken lagging", "OHH HOO", "OHH OSS"},
		{"replica returns", "primary replica broken", "OHH OSS", "OHH SOS"},
	} {
		t.Run(c.name, func(t *testing.T) {
			current := tableOf(c.before)
			current.apply(makePlan(testHostgroups, nodesOf(c.nodes), current).changes(current))
			if got := current.letters(); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			if again := makePlan(testHostgroups, nodesOf(c.nodes), current).changes(current); len(again) > 0 {
				t.Errorf("a second pass changes %+v", again)
			}
		})
	}
}

func TestPlanNeverAddsASecondWriter(t *testing.T) {
	var combinations []string
	for a := range healths {
		for b := range healths {
			for c := range healths {
				combinations = append(combinations, a+" "+b+" "+c)
			}
		}
	}

	for _, nodes := range combinations {
		for _, before := range []string{"HHH", "OHH", "OSH", "SSS", "O--"} {
			current := tableOf(before)
			current.apply(makePlan(testHostgroups, nodesOf(nodes), current).changes(current))
			if writers := current.letters()[:3]; strings.Count(writers, "O") > 1 {
				t.Errorf("%s with %s leads to %s", nodes, before, writers)
			}
		}
	}
}

func TestPlanWithoutReaderHostgroup(t *testing.T) {
	current := tableOf("HHH SHO")
	hostgroups := config.ProxySQLHostgroups{Writer: 10, Reader: config.NoHostgroup}
	current.apply(makePlan(hostgroups, nodesOf("primary replica broken"), current).changes(current))
	if got := current.letters(); got != "OHH SHO" {
		t.Errorf("got %s", got)
	}
}

func TestPrimaryServesReadsIfTheHealthyReplicaHasNoWeight(t *testing.T) {
	current := tableOf("OHH HOS")
	current[testServer(1).keyIn(20)] = row{configured: online, runtime: online, zeroWeight: true}
	current.apply(makePlan(testHostgroups, nodesOf("primary replica broken"), current).changes(current))
	if got := current.letters(); got != "OHH OOS" {
		t.Errorf("got %s", got)
	}
}

// A process that is killed between UPDATE and LOAD leaves the two apart.
func TestChangesCompareConfigurationAndRuntime(t *testing.T) {
	for _, r := range []row{{configured: online, runtime: offlineSoft}, {configured: offlineSoft, runtime: online}, {runtime: online}} {
		current := tableOf("OHH HOO")
		current[testServer(0).keyIn(10)] = r
		changes := makePlan(testHostgroups, nodesOf("primary replica replica"), current).changes(current)
		if len(changes) != 1 || changes[0].status != online {
			t.Errorf("%+v leads to %+v", r, changes)
		}
	}
}
