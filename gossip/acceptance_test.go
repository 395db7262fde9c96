package gossip

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

// memCluster is a cluster on a memNetwork whose nodes publish a report every second.
type memCluster struct {
	t     *testing.T
	net   *memNetwork
	seeds []string
	nodes []*Gossip
}

func inMemCluster(t *testing.T, size int, test func(c *memCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &memCluster{t: t, net: newMemNetwork()}
		for i := range size {
			c.seeds = append(c.seeds, fmt.Sprintf("10.0.0.%d:7373", i+1))
		}
		defer func() {
			for _, g := range c.nodes {
				g.Stop()
			}
			time.Sleep(time.Minute) // let memberlist's last probes finish
		}()

		for i := range size {
			c.start(fmt.Sprintf("db%d", i+1), fmt.Sprintf("10.0.0.%d", i+1))
		}
		c.run(20*time.Second, func() bool { return false })
		test(c)
	})
}

func (c *memCluster) start(name, ip string) *Gossip {
	o := testOptions(name)
	o.Join = c.seeds
	o.transport = c.net.add(ip)
	g := startNode(c.t, o)
	c.nodes = append(c.nodes, g)
	return g
}

// kill makes a node vanish without a word, as a lost machine does.
func (c *memCluster) kill(g *Gossip) {
	c.net.isolate(gossipAddress(g), true)
	g.Stop()
	c.nodes = slices.DeleteFunc(c.nodes, func(other *Gossip) bool { return other == g })
}

// run lets time pass until done returns true or the limit is reached, and returns how much has passed.
func (c *memCluster) run(limit time.Duration, done func() bool) time.Duration {
	start := time.Now()
	for step := 0; time.Since(start) < limit && !done(); step++ {
		if step%10 == 0 {
			for _, g := range c.nodes {
				g.Publish(state.Report{Health: state.HealthHealthy})
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	return time.Since(start)
}

// sees reports whether observer considers g alive at g's address.
func sees(observer, g *Gossip) bool {
	node := observer.View().Nodes[g.opts.Name]
	return node.Alive && node.Address == gossipAddress(g)
}

func (c *memCluster) allSee(g *Gossip) bool {
	return !slices.ContainsFunc(c.nodes, func(observer *Gossip) bool { return !sees(observer, g) })
}

// The peers need up to ten seconds to declare the old address dead. After that, a new one is accepted at once.
func TestNewAddressIsAcceptedWithinSeconds(t *testing.T) {
	for _, size := range []int{3, 5} {
		for _, downtime := range []time.Duration{0, 3 * time.Second, 12 * time.Second, time.Minute} {
			t.Run(fmt.Sprintf("%d nodes, down for %s", size, downtime), func(t *testing.T) {
				inMemCluster(t, size, func(c *memCluster) {
					c.kill(c.nodes[0])
					c.run(downtime, func() bool { return false })

					moved := c.start("db1", "10.0.1.1")
					took := c.run(time.Minute, func() bool {
						if moved.Acceptance().Complete && !c.allSee(moved) {
							c.t.Fatal("db1 counts as accepted before all peers see it")
						}
						return c.allSee(moved)
					})
					knows := took + c.run(time.Minute, func() bool { return moved.Acceptance().Complete })
					c.t.Logf("seen by all after %s, and knows it after %s", took, knows)
					if limit := max(15*time.Second-downtime, 3*time.Second); took > limit || knows > limit+3*time.Second {
						c.t.Errorf("the limit is %s", limit)
					}

					c.run(time.Minute, func() bool { return false })
					if !c.allSee(moved) {
						c.t.Error("the new address did not last")
					}
				})
			})
		}
	}
}

func TestSecondProcessCannotTakeRunningNodesName(t *testing.T) {
	inMemCluster(t, 3, func(c *memCluster) {
		first, db2, db3 := c.nodes[0], c.nodes[1], c.nodes[2]
		second := c.start("db1", "10.0.1.1")
		c.run(5*time.Minute, func() bool {
			if !sees(db2, first) || !sees(db3, first) || second.Acceptance().Complete {
				c.t.Fatal("the second process has displaced the first")
			}
			return false
		})

		if got := second.Acceptance(); len(got.Unaware) != 2 || !first.Acceptance().Complete {
			c.t.Errorf("the first: %+v, the second: %+v", first.Acceptance(), got)
		}
	})
}

func TestAcceptanceOutlastsOtherNodes(t *testing.T) {
	inMemCluster(t, 3, func(c *memCluster) {
		db3 := c.nodes[2]
		c.kill(c.nodes[0])
		c.kill(c.nodes[0])
		c.run(time.Minute, func() bool { return false })
		if !db3.Acceptance().Complete {
			c.t.Error("db3 has lost its acceptance with its peers")
		}

		c.kill(db3)
		alone := c.start("db3", "10.0.1.3")
		c.run(time.Minute, func() bool { return false })
		if got := alone.Acceptance(); got.Complete || len(got.Unaware) > 0 {
			c.t.Errorf("a node that starts alone: %+v", got)
		}
	})
}

func TestReportWithoutSeenMembersLacksNobody(t *testing.T) {
	db1 := Member{Name: "db1", GossipAddress: "10.0.0.1:7373", Alive: true}
	if seenMembers(nil).lacks(db1) || seenMembersOf([]Member{db1}).lacks(db1) || !(seenMembers{1, 2, 3}).lacks(db1) {
		t.Error("only a list without db1 lacks it")
	}
}

func TestPeerPortIsFoundAtGossipAddress(t *testing.T) {
	d := NewDirectory("db1", "orders")
	d.update(Member{Name: "db2", GossipAddress: "10.0.1.2:7373", PeerAddress: "db2:7374", Alive: true})
	d.update(Member{Name: "db3", GossipAddress: "10.0.0.3:7373", PeerAddress: "db3:7374"})
	for address, want := range map[string]string{"db2:7374": "10.0.1.2:7374", "db3:7374": "", "db4:7374": ""} {
		if got := d.ResolvePeerAddress(address); got != want {
			t.Errorf("%s is at %q, want %q", address, got, want)
		}
	}
}
