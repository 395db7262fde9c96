package gossip

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

var nextKey = bytes.Repeat([]byte{8}, 32)

// Members switch to a new key without losing contact. A node that does not learn the key is excluded, both from UDP
// gossip and from full state exchanges.
func TestKeyRotationExcludesRemovedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, began := newMemNetwork(), time.Now()
		seeds := []string{"10.0.0.1:7373", "10.0.0.2:7373", "10.0.0.3:7373"}
		var nodes []*Gossip
		for i, seed := range seeds {
			o := testOptions(fmt.Sprintf("db%d", i+1))
			o.Join, o.transport = seeds, n.add(seed[:len("10.0.0.1")])
			o.KeyChanges = func() []KeyChange {
				if i == 2 || time.Since(began) < time.Duration(10+5*i)*time.Second { // the nodes learn of the key at different times
					return nil
				}
				return []KeyChange{{nextKey, began.Add(10 * time.Second)}}
			}
			o.Removed = func() []model.Removal {
				if i == 2 || time.Since(began) < 10*time.Second {
					return nil
				}
				return []model.Removal{{Node: "db3", Address: seeds[2]}}
			}
			nodes = append(nodes, startNode(t, o))
		}
		defer func() {
			for _, g := range nodes {
				g.Stop()
			}
			time.Sleep(time.Minute) // let memberlist's last probes finish
		}()
		for second := range 150 {
			for _, g := range nodes {
				g.Publish(state.Report{Health: state.HealthHealthy})
			}
			time.Sleep(time.Second)
			if v := nodes[0].View().Nodes["db2"]; second > 5 && !v.Fresh(5*time.Second) {
				t.Fatalf("after %d s db2 is heard %s ago", second, v.Age)
			}
		}
		for _, g := range nodes[:2] {
			if _, seen := g.View().Nodes["db3"]; seen || aliveNames(g) != "db1 db2" || len(g.NeverSeenSeeds()) != 0 || len(g.ExpectedSeeds()) != 2 {
				t.Errorf("%s sees %s, misses %v, expects %v", g.opts.Name, aliveNames(g), g.NeverSeenSeeds(), g.ExpectedSeeds())
			}
		}
		if got := aliveNames(nodes[2]); got != "db3" {
			t.Errorf("the removed one sees %s", got)
		}
		if age := nodes[2].View().Nodes["db1"].Age; age < time.Minute {
			t.Errorf("the removed one heard of db1 %s ago", age)
		}
	})
}

func TestKeyIsAcceptedBeforeAndAfterItsUse(t *testing.T) {
	a, b, c := []byte("a"), []byte("b"), []byte("c")
	at := time.Unix(0, 0)
	changes := []KeyChange{{b, at}, {c, at.Add(time.Hour)}}
	for age, want := range map[time.Duration]string{
		-time.Second: "a b c", 0: "a b c", useNewKeyAfter: "b a c", dropOldKeysAfter: "b c", time.Hour: "b c", time.Hour + useNewKeyAfter: "c b", time.Hour + dropOldKeysAfter: "c",
	} {
		if got := string(bytes.Join(acceptedKeys([][]byte{a}, changes, at.Add(age)), []byte(" "))); got != want {
			t.Errorf("after %s: %s, want %s", age, got, want)
		}
	}
}

// A node whose clock is behind or ahead can always decrypt the others' gossip. A node that returns long after the
// rotation accepts only the new key.
func TestKeyRotationToleratesClockSkew(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		from        time.Duration
		alone       bool
		first, last int // how many keys are accepted at first, and after useNewKeyAfter
	}{{time.Hour, false, 2, 2}, {-time.Hour, false, 2, 1}, {-time.Hour, true, 1, 1}} {
		g := &Gossip{keyAgreedAt: map[string]time.Time{}, directory: &Directory{members: map[string]Member{"db1": {Alive: true}, "db2": {Alive: !c.alone}}}}
		g.opts.KeyChanges = func() []KeyChange { return []KeyChange{{nextKey, now.Add(c.from)}} }
		first := acceptedKeys([][]byte{testKey}, g.localKeyChanges(now), now)
		later := now.Add(useNewKeyAfter)
		last := acceptedKeys([][]byte{testKey}, g.localKeyChanges(later), later)
		if len(first) != c.first || len(last) != c.last || !bytes.Equal(last[0], nextKey) {
			t.Errorf("%+v: %v, then %v", c, first, last)
		}
	}
}

// cluster.join lists the removed node by a host name that no longer resolves.
func TestRemovedNodeIsNotExpectedOnceItsHostNameIsGone(t *testing.T) {
	const seed, address = "db4.example:7373", "10.0.0.4:7373"
	g := &Gossip{directory: &Directory{}, seedAddresses: map[string][]string{seed: {address}}}
	g.opts.Join = []string{seed}
	gone := []model.Removal{{Node: "db4", Address: g.SeedForAddress(address)}}
	g.opts.Removed = func() []model.Removal { return gone }
	g.seedAddresses[seed] = nil
	if missed := g.NeverSeenSeeds(); len(missed) != 0 {
		t.Errorf("%v are missed", missed)
	}
}

// A removed node stays in its own view, so that it can show the state of its server and why no other node responds.
func TestRemovedNodeSeesItself(t *testing.T) {
	o := testOptions("db4")
	o.Removed = func() []model.Removal { return []model.Removal{{Node: "db4"}} }
	g, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	g.Publish(state.Report{Node: "db4", Health: state.HealthHealthy})
	if n := g.View().Nodes["db4"]; n.Health != state.HealthHealthy {
		t.Errorf("it sees %+v", n)
	}
}
