package lab

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// becomePrimary makes a replica the primary.
var becomePrimary = []string{"STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only=OFF"} // super_read_only goes with it

// Promote makes the node the primary, as an operator would by force:
// without waiting for what it lacks. The old primary, where it runs, and all others
// follow it.
func (c *Cluster) Promote(ctx context.Context, n *Node) error {
	old, err := c.Primary(ctx)
	if err != nil {
		return err
	}
	if err := old.SQL(ctx, "SET GLOBAL "+c.engine.closed); err != nil {
		return err
	}
	if err := n.SQL(ctx, becomePrimary...); err != nil {
		return err
	}
	for _, other := range c.others(n) {
		if err := other.Attach(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

// TakeOver makes a replica the primary with the statements of failover tools, in their order,
// and leaves the old one as it is. The others follow it.
func (n *Node) TakeOver(ctx context.Context, others ...*Node) error {
	for _, other := range others {
		if err := other.Attach(ctx, n); err != nil {
			return err
		}
	}
	return n.SQL(ctx, becomePrimary...)
}

// FailoverState is a state between two primaries, which people and tools leave behind.
type FailoverState struct {
	Name    string
	Summary string         // one line
	turns   []failoverStep // on a whole cluster
}

// failoverStep is something done to nodes, one after the other.
type failoverStep struct {
	action
	to role
}

type role int

const (
	former role = iota // the primary at first
	chosen             // the one that takes its place
	rest               // all others
)

// action is what is done to a node, and its name in the past.
type action struct {
	did string
	do  func(context.Context, *failoverRoles, *Node) error
}

// failoverRoles is who is who while a state is brought about.
type failoverRoles struct {
	cluster *Cluster
	nodes   map[role][]*Node
}

// FailoverStates are all such states, by the order in which they are shown.
func FailoverStates() []FailoverState {
	return []FailoverState{
		{"replica-below-old", "a replica still replicates from the former primary, which is read-only",
			[]failoverStep{{killed, rest}, {killed, former}, {opened, chosen}, {started, former}, {wrote, former}, {closed, former}, {started, rest}}},
		{"replica-ahead", "a replica has transactions that the new primary lacks",
			[]failoverStep{{deafened, chosen}, {wrote, former}, {hasAll, rest}, {killed, former}, {opened, chosen}, {moved, rest}}},
		{"replica-ahead-hidden", "a replica has transactions that neither primary has, hidden by higher GTID sequence numbers",
			[]failoverStep{{deafened, chosen}, {wrote, former}, {hasAll, rest}, {killed, former}, {opened, chosen}, {moved, rest}, {recorded, chosen}, {wrote, chosen}, {wrote, chosen},
				{started, former}, {rejoined, former}, {killed, chosen}, {regained, former}, {wrote, former}, {wrote, former}}},
		{"both-open-none-follows", "both primaries are writable, and the new one has no replica yet",
			[]failoverStep{{killed, rest}, {killed, former}, {opened, chosen}, {started, former}}},
		{"both-open-replica-stopped", "both primaries are writable, and replication from the new one is stopped",
			[]failoverStep{{killed, former}, {opened, chosen}, {moved, rest}, {stopped, rest}, {started, former}}},
		{"both-open-one-named", "both primaries are writable; the former has the replicas, but an operator accepted the new one",
			[]failoverStep{{killed, rest}, {killed, former}, {opened, chosen}, {wrote, chosen}, {recorded, chosen}, {started, former}, {started, rest}, {named, chosen}}},
		{"detached", "a replica was detached and made writable while the primary kept running",
			[]failoverStep{{killed, rest}, {opened, chosen}, {wrote, chosen}}},
		{"new-dead", "the new primary is down, and the former primary is read-only",
			[]failoverStep{{killed, former}, {opened, chosen}, {moved, rest}, {recorded, chosen}, {started, former}, {closed, former}, {killed, chosen}}},
		{"new-dead-old-followed", "the new primary is down, and the former primary is read-only and has a replica",
			[]failoverStep{{killed, rest}, {killed, former}, {opened, chosen}, {wrote, chosen}, {recorded, chosen}, {started, former}, {wrote, former}, {closed, former}, {started, rest}, {killed, chosen}}},
	}
}

// Failover brings a state between two primaries about, and says what was done.
func (c *Cluster) Failover(ctx context.Context, state string) (string, error) {
	all := FailoverStates()
	i := slices.IndexFunc(all, func(f FailoverState) bool { return f.Name == state })
	switch {
	case i < 0:
		return "", fmt.Errorf("unknown state %q: run `resilver-lab failover` to list the states", state)
	case len(c.Nodes) < 3:
		return "", fmt.Errorf("failover states need at least 3 nodes, but this lab has %d", len(c.Nodes))
	}
	h, err := c.handover(ctx)
	if err != nil {
		return "", err
	}
	var did []string
	for _, turn := range all[i].turns {
		for _, n := range h.nodes[turn.to] {
			if err := turn.do(ctx, h, n); err != nil {
				return "", fmt.Errorf("set up state %s: %w; completed steps: %s", state, err, strings.Join(did, ", "))
			}
			did = append(did, turn.did+" "+n.Name)
		}
	}
	return strings.Join(did, ", "), nil
}

// handover waits until the cluster is whole, and says who is who then.
func (c *Cluster) handover(ctx context.Context) (*failoverRoles, error) {
	if err := c.WaitAgreed(ctx, showDeadline); err != nil {
		return nil, err
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}
	others := c.others(primary)
	return &failoverRoles{c, map[role][]*Node{former: {primary}, chosen: others[:1], rest: others[1:]}}, c.WaitRecorded(ctx, primary, showDeadline)
}

var (
	opened   = statements("promoted", becomePrimary...)
	wrote    = statements("wrote to", "INSERT INTO lab.faults (note) VALUES ('between two primaries')")
	stopped  = statements("stopped replication on", "STOP REPLICA")
	deafened = statements("stopped the I/O thread on", "STOP REPLICA IO_THREAD")

	killed = action{"killed mysqld on", func(ctx context.Context, _ *failoverRoles, n *Node) error {
		if err := n.end(ctx, Supervisor, 0); err != nil {
			return err
		}
		return n.end(ctx, Mysqld, 0)
	}}
	started = action{"started", func(ctx context.Context, _ *failoverRoles, n *Node) error { return n.StartServer(ctx) }}
	closed  = action{"enabled read-only on", func(ctx context.Context, h *failoverRoles, n *Node) error {
		return n.SQL(ctx, "SET GLOBAL "+h.cluster.engine.closed)
	}}
	moved  = action{"repointed", func(ctx context.Context, h *failoverRoles, n *Node) error { return n.Attach(ctx, h.nodes[chosen][0]) }}
	hasAll = action{"waited for", func(ctx context.Context, h *failoverRoles, n *Node) error {
		return caughtUp(ctx, h.cluster.injection(h.nodes[former][0], n))
	}}
	recorded = action{"waited for the sidecars to record primary", func(ctx context.Context, h *failoverRoles, n *Node) error {
		return h.cluster.WaitRecorded(ctx, n, showDeadline)
	}}
	named = action{"accepted", func(ctx context.Context, _ *failoverRoles, n *Node) error {
		return n.Run(ctx, "accept", "--role-only", n.Name)
	}}
	rejoined = action{"archived errant transactions and rejoined", func(ctx context.Context, h *failoverRoles, n *Node) error {
		// Its sidecar has to have seen first that it is to follow the other.
		err := Poll(ctx, showDeadline, time.Second, n.Name+" to rejoin", func(ctx context.Context) (bool, string) {
			err := n.Run(ctx, "rejoin", "--follow")
			return err == nil, fmt.Sprint(err)
		})
		if err != nil {
			return err
		}
		return n.WaitReplicating(ctx, showDeadline)
	}}
	regained = action{"repointed the replicas and failed back to", func(ctx context.Context, h *failoverRoles, n *Node) error {
		if err := n.TakeOver(ctx, h.nodes[rest]...); err != nil {
			return err
		}
		return h.cluster.WaitRecorded(ctx, n, showDeadline)
	}}
)

func statements(did string, list ...string) action {
	return action{did, func(ctx context.Context, _ *failoverRoles, n *Node) error { return n.SQL(ctx, list...) }}
}
