package gtidset_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

// anySet draws from few writers and small numbers, so that sets often overlap.
var anySet = rapid.Custom(func(t *rapid.T) mariaDBGTIDSet {
	g := mariaDBGTIDSet{}
	for range rapid.IntRange(0, 8).Draw(t, "entries") {
		w := domainServer{rapid.Uint32Range(0, 2).Draw(t, "domain"), rapid.Uint32Range(1, 3).Draw(t, "server")}
		g[w] = rapid.Uint64Range(1, 6).Draw(t, "n")
	}
	return g
})

func asSet(g mariaDBGTIDSet) gtidset.Set { return modeltest.Set(g.String()) }

func asMap(set gtidset.Set) mariaDBGTIDSet {
	g := mariaDBGTIDSet{}
	for _, gtid := range set.MariaDB() {
		g[domainServer{gtid.Domain, gtid.ServerID}] = gtid.Sequence
	}
	return g
}

func TestMariaDBMatchesTheReference(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	draw := func() (gtidset.Set, mariaDBGTIDSet) {
		var elements []string
		for range random.IntN(6) {
			elements = append(elements, fmt.Sprintf("%d-%d-%d", random.IntN(3), random.IntN(4), random.IntN(6)))
		}

		text := strings.Join(elements, ",\n")
		reference, err := parseGTIDs(text)
		if err != nil {
			t.Fatal(err)
		}
		return modeltest.Set(text), reference
	}

	for range 5000 {
		a, oldA := draw()
		b, oldB := draw()
		replicated, oldReplicated := draw()
		holder := random.Uint32N(4)
		primary := gtidset.History{Logged: b, Replicated: replicated, ServerID: random.Uint32N(4)}

		for name, c := range map[string]struct{ got, want any }{
			"String":      {a, oldA},
			"BinlogState": {a.BinlogState(), oldA.state()},
			"Position":    {a.Position(), oldA.position()},
			"Subtract":    {a.Subtract(b), oldA.minus(oldB)},
			"Union":       {a.Union(b), oldA.plus(oldB)},
			"Subset":      {a.Subset(b), len(oldA.minus(oldB)) == 0},
			"Equal":       {a.Equal(b), maps.Equal(oldA, oldB)},
			"Lost":        {a.Lost(b), oldA.gone(oldB)},
			"At":          {a.AtClonePosition(b), oldB.past(oldA)},
			"Errant":      {a.Errant(holder, primary), oldA.beyond(holder, oldB, oldReplicated).untidied(holder, primary.ServerID, oldB)},
		} {
			if fmt.Sprint(c.got) != fmt.Sprint(c.want) {
				t.Fatalf("%s of %s on server %d, with %+v: %v, want %v", name, oldA, holder, primary, c.got, c.want)
			}
		}
	}
}

// has reports whether the set contains one transaction. It defines what a set means.
func (g mariaDBGTIDSet) has(w domainServer, n uint64) bool { return n <= g[w] }

func everyTransaction(do func(w domainServer, n uint64)) {
	for domain := range uint32(3) {
		for server := range uint32(4) {
			for n := uint64(1); n <= 7; n++ {
				do(domainServer{domain, server}, n)
			}
		}
	}
}

func TestMariaDBOperationsObeySetLaws(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := anySet.Draw(t, "a"), anySet.Draw(t, "b")
		union, rest := asMap(asSet(a).Union(asSet(b))), asMap(asSet(a).Subtract(asSet(b)))
		subset := len(rest) == 0
		everyTransaction(func(w domainServer, n uint64) {
			if union.has(w, n) != (a.has(w, n) || b.has(w, n)) {
				t.Fatalf("union: %v %d", w, n)
			}
			// What is left has all that was in a only, and nothing that was not in a.
			if a.has(w, n) && !b.has(w, n) && !rest.has(w, n) || rest.has(w, n) && !a.has(w, n) {
				t.Fatalf("difference: %v %d", w, n)
			}
			if subset && a.has(w, n) && !b.has(w, n) {
				t.Fatalf("subset: %v %d", w, n)
			}
		})
		if !maps.Equal(union, b.plus(a)) || !maps.Equal(a.plus(a), a) || !maps.Equal(b.plus(rest), union) || len(a.minus(union)) != 0 || len(a.minus(a)) != 0 {
			t.Fatalf("union %s, rest %s", union, rest)
		}
		for _, text := range []string{a.String(), a.state(), strings.ReplaceAll(a.String(), ",", ",\n ")} {
			if again, err := parseGTIDs(text); err != nil || !maps.Equal(again, a) || again.String() != a.String() {
				t.Fatalf("%q is read as %s, %v", text, again, err)
			}
		}
		if cut := len(a.String()); cut > 1 && a.String()[cut-2] == '-' {
			if _, err := parseGTIDs(a.String()[:cut-1]); err == nil {
				t.Fatalf("%q was taken for a set", a.String()[:cut-1])
			}
		}
	})
}

// TestMariaDBPositionAndCloneHistory checks that a position has the last GTID of each domain, and that restoring the
// history of a clone never adds a later GTID.
func TestMariaDBPositionAndCloneHistory(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		history := anySet.Draw(t, "history")
		p := asMap(asSet(history).Position())
		for w, n := range history {
			until, has := p.until(w.domain)
			if top, _ := history.until(w.domain); !has || until != top || n > until {
				t.Fatalf("position %s of %s", p, history)
			}
		}
		domains := map[uint32]int{}
		for w := range p {
			domains[w.domain]++
			if domains[w.domain] > 1 {
				t.Fatalf("position %s", p)
			}
		}
		if whole := asMap(asSet(history).AtClonePosition(asSet(p))); len(whole.position().minus(p)) != 0 || len(p.minus(whole)) != 0 || len(whole.minus(history)) != 0 {
			t.Fatalf("past of %s in %s is %s", p, history, whole)
		}
		any := anySet.Draw(t, "position")
		part := asMap(asSet(history).AtClonePosition(asSet(any)))
		for w, n := range part.minus(any) {
			if until, _ := any.until(w.domain); n > until || history[w] != n {
				t.Fatalf("past of %s in %s is %s", any, history, part)
			}
		}
	})
}

// cluster is a strict-mode history that servers wrote in turn, and what two nodes know of it. Each has either all of
// it, or only the part since a clone that gave it just a position.
type cluster struct {
	primary, node        mariaDBGTIDSet
	replicated           mariaDBGTIDSet
	primaryID, nodeID    uint32
	nodeApplied, rebuilt uint64
}

func (c cluster) errant(held mariaDBGTIDSet) mariaDBGTIDSet {
	return asMap(asSet(held).Errant(c.nodeID, gtidset.History{Logged: asSet(c.primary), Replicated: asSet(c.replicated)}))
}

var anyCluster = rapid.Custom(func(t *rapid.T) cluster {
	const servers = 4
	c := cluster{primary: mariaDBGTIDSet{}, node: mariaDBGTIDSet{}, replicated: mariaDBGTIDSet{}, primaryID: 1, nodeID: rapid.Uint32Range(2, servers).Draw(t, "node")}
	terms := rapid.SliceOfN(rapid.Uint32Range(1, servers), 0, 5).Draw(t, "terms")
	var order []uint32 // order[n-1] wrote transaction n
	for _, writes := range append(terms, c.primaryID) {
		for range rapid.IntRange(1, 4).Draw(t, "writes") {
			order = append(order, writes)
		}
	}
	last := uint64(len(order)) // the primary's own last term has written it
	before := last
	for before > 0 && order[before-1] == c.primaryID {
		before--
	}
	c.rebuilt = rapid.Uint64Range(0, before).Draw(t, "primary rebuilt at")
	c.nodeApplied = rapid.Uint64Range(1, last).Draw(t, "node applied")
	note := func(g mariaDBGTIDSet, from, to uint64) {
		for n := max(from, 1); n <= to; n++ {
			g[domainServer{0, order[n-1]}] = n
		}
	}
	note(c.primary, c.rebuilt, last)
	note(c.replicated, before, before)
	note(c.node, rapid.Uint64Range(0, c.nodeApplied).Draw(t, "node rebuilt at"), c.nodeApplied)
	return c
})

// TestMariaDBErrantRule compares a node with a primary that was itself set up from a clone. Transactions that the node
// received from others are never errant, even if the primary does not list them. Those that it wrote itself and the
// primary lacks always are, in any domain and with any number.
func TestMariaDBErrantRule(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := anyCluster.Draw(t, "cluster")
		beyond := c.errant(c.node)
		for w := range beyond {
			if _, known := c.primary[w]; w.server != c.nodeID || known {
				t.Fatalf("%s is errant in %s, primary %s from %s", beyond, c.node, c.primary, c.replicated)
			}
		}
		if c.rebuilt <= 1 && len(beyond) != 0 {
			t.Fatalf("%s is errant, but the primary knows the whole history %s", beyond, c.primary)
		}
		stray := domainServer{0, c.nodeID}
		if rapid.Bool().Draw(t, "other domain") {
			stray.domain = 7
		}
		n := c.primary[stray] + 1 + rapid.Uint64Range(0, 3).Draw(t, "ahead")
		dirty := c.node.plus(mariaDBGTIDSet{stray: n})
		if got := c.errant(dirty); got[stray] < n {
			t.Fatalf("%s is not errant in %s against %s from %s: %s", mariaDBGTIDSet{stray: n}, dirty, c.primary, c.replicated, got)
		}
	})
}

// TestMariaDBErrantCases checks the same rule on named examples.
func TestMariaDBErrantCases(t *testing.T) {
	for _, c := range []struct {
		name, set           string
		id                  uint32
		primary, replicated string
		want                string
	}{
		{"nothing", "0-1-50", 3, "0-1-50", "", ""},
		{"behind", "0-1-40", 3, "0-1-50", "", ""},
		{"a stray write, seen only in the state", "0-1-50,0-3-8", 3, "0-1-50", "", "0-3-8"},
		{"a stray write from before a failover", "0-1-50,0-2-60,0-3-8", 3, "0-1-50,0-2-60", "0-1-50", "0-3-8"},
		{"more of a former primary than the new one got", "0-1-55", 3, "0-1-50,0-2-60", "0-1-50", "0-1-55"},
		{"a former primary with what no replica got", "0-1-55", 1, "0-1-50,0-2-60", "0-1-50", "0-1-55"},
		{"another domain", "0-1-50,5-1-1", 3, "0-1-50", "", "5-1-1"},
		{"another domain, primary promoted", "0-1-50,5-4-1", 3, "0-1-50,0-2-60", "0-1-50", "5-4-1"},
		{"primary rebuilt at 0-2-80, old writers unknown to it", "0-1-50,0-2-80,0-4-99", 3, "0-2-80,0-4-100", "0-2-80", ""},
		{"the same, and one wrote after the primary took over", "0-1-95,0-2-80,0-4-99", 3, "0-2-80,0-4-100", "0-2-80", "0-1-95"},
		{"the same, but it is the node's own", "0-1-50,0-2-80", 1, "0-2-80,0-4-100", "0-2-80", "0-1-50"},
		{"primary rebuilt, nothing written since", "0-1-50,0-2-80", 3, "0-2-80", "0-2-80", ""},
		{"primary without any history", "0-1-50", 3, "0-2-1", "", "0-1-50"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := state.ErrantGTIDs(c.set, c.id, state.Observation{Executed: c.primary, Replicated: c.replicated})
			if err != nil || got != c.want {
				t.Errorf("%q, %v, wanted %q", got, err, c.want)
			}
		})
	}
}

func TestMariaDBGTIDTexts(t *testing.T) {
	for _, c := range []struct{ name, left, right, minus, union string }{
		{"plain", "0-1-10", "0-1-4", "0-1-10", "0-1-10"},
		{"equal", "0-1-10", "0-1-10", "", "0-1-10"},
		{"empty right", "0-1-10", "", "0-1-10", "0-1-10"},
		{"empty left", "", "0-1-10", "", "0-1-10"},
		{"both empty", "", "", "", ""},
		{"servers and domains, out of order", "1-9-4,\n0-10-7, 0-2-2", "0-2-3", "0-10-7,1-9-4", "0-2-3,0-10-7,1-9-4"},
		{"a list with one writer twice", "0-1-4,0-1-9", "0-1-8", "0-1-9", "0-1-9"},
		{"another server's larger number covers nothing", "0-1-4", "0-2-9", "0-1-4", "0-1-4,0-2-9"},
		{"the largest", "4294967295-4294967295-18446744073709551615", "0-1-1", "4294967295-4294967295-18446744073709551615", "0-1-1,4294967295-4294967295-18446744073709551615"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got, err := gtidset.Subtract(c.left, c.right); err != nil || got != c.minus {
				t.Errorf("subtract: %q, %v", got, err)
			}
			if got, err := gtidset.Union(c.left, c.right); err != nil || got != c.union {
				t.Errorf("union: %q, %v", got, err)
			}
			if got, err := gtidset.Subset(c.left, c.right); err != nil || got != (c.minus == "") {
				t.Errorf("subset: %v, %v", got, err)
			}
		})
	}
	for _, bad := range []string{"nonsense", "0-1", "0-1-", "0-1-2,", ",", "0-1-2-3", "0--2", "-1-2-3", "0-1-x", "4294967296-1-1", "0-1-18446744073709551616",
		"11111111-1111-1111-1111-111111111111:1-5", "0-1-2;0-1-3"} {
		if _, err := gtidset.Union(bad, "0-1-1"); err == nil {
			t.Errorf("%q was taken for a set", bad)
		}
	}
	if got := modeltest.Set("0-1-90,0-2-80,1-1-3").BinlogState(); got != "0-2-80,0-1-90,1-1-3" {
		t.Errorf("state: %s", got)
	}
	if got, err := gtidset.AtClonePosition("0-1-50,0-2-95,0-4-99,3-1-1", "0-2-80"); err != nil || got != "0-1-50,0-2-80" {
		t.Errorf("past: %s, %v", got, err)
	}
}
