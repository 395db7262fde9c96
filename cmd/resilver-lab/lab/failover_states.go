package lab

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// promoteStatements makes a replica the primary.
var promoteStatements = []string{"STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only=OFF"} // super_read_only goes with it

// Promote makes the node the primary, as an operator would by force:
// without waiting for what it lacks. The old primary, where it runs, and all others
// follow it.
func (c *Cluster) Promote(ctx context.Context, n *Node) error {
	old, err := c.Primary(ctx)
	if err != nil {
		return err
	}
	if err := old.SQL(ctx, "SET GLOBAL "+c.engine.readOnlyOption); err != nil {
		return err
	}
	if err := n.SQL(ctx, promoteStatements...); err != nil {
		return err
	}
	for _, other := range c.serversExcept(n) {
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
	return n.SQL(ctx, promoteStatements...)
}

// FailoverState is a state between two primaries, which people and tools leave behind.
type FailoverState struct {
	Name    string
	Summary string         // one line
	steps   []failoverStep // on a whole cluster
}

// failoverStep is something done to nodes, one after the other.
type failoverStep struct {
	nodeAction
	target nodeRole
}

// nodeRole is the part that a node plays in a [FailoverState].
type nodeRole int

const (
	oldPrimary    nodeRole = iota // the primary at first
	newPrimary                    // the one that takes its place
	otherReplicas                 // all others
)

// nodeAction is what is done to a node, and its name in the past.
type nodeAction struct {
	description string
	run         func(context.Context, *failoverRoles, *Node) error
}

// failoverRoles is who is who while a state is brought about.
type failoverRoles struct {
	cluster *Cluster
	nodes   map[nodeRole][]*Node
}

// FailoverStates are all such states, by the order in which they are shown.
func FailoverStates() []FailoverState {
	return []FailoverState{
		{"replica-below-old", "a replica still replicates from the former primary, which is read-only",
			[]failoverStep{{killServer, otherReplicas}, {killServer, oldPrimary}, {promote, newPrimary}, {startServer, oldPrimary}, {writeRow, oldPrimary}, {setReadOnly, oldPrimary}, {startServer, otherReplicas}}},
		{"replica-ahead", "a replica has transactions that the new primary lacks",
			[]failoverStep{{stopReceiver, newPrimary}, {writeRow, oldPrimary}, {awaitCatchUp, otherReplicas}, {killServer, oldPrimary}, {promote, newPrimary}, {repointToNewPrimary, otherReplicas}}},
		{"replica-ahead-hidden", "a replica has transactions that neither primary has, hidden by higher GTID sequence numbers",
			[]failoverStep{{stopReceiver, newPrimary}, {writeRow, oldPrimary}, {awaitCatchUp, otherReplicas}, {killServer, oldPrimary}, {promote, newPrimary}, {repointToNewPrimary, otherReplicas}, {awaitRecordedAsPrimary, newPrimary}, {writeRow, newPrimary}, {writeRow, newPrimary},
				{startServer, oldPrimary}, {rejoinAsReplica, oldPrimary}, {killServer, newPrimary}, {failBack, oldPrimary}, {writeRow, oldPrimary}, {writeRow, oldPrimary}}},
		{"both-open-none-follows", "both primaries are writable, and the new one has no replica yet",
			[]failoverStep{{killServer, otherReplicas}, {killServer, oldPrimary}, {promote, newPrimary}, {startServer, oldPrimary}}},
		{"both-open-replica-stopped", "both primaries are writable, and replication from the new one is stopped",
			[]failoverStep{{killServer, oldPrimary}, {promote, newPrimary}, {repointToNewPrimary, otherReplicas}, {stopReplication, otherReplicas}, {startServer, oldPrimary}}},
		{"both-open-one-named", "both primaries are writable; the former has the replicas, but an operator accepted the new one",
			[]failoverStep{{killServer, otherReplicas}, {killServer, oldPrimary}, {promote, newPrimary}, {writeRow, newPrimary}, {awaitRecordedAsPrimary, newPrimary}, {startServer, oldPrimary}, {startServer, otherReplicas}, {acceptAsPrimary, newPrimary}}},
		{"detached", "a replica was detached and made writable while the primary kept running",
			[]failoverStep{{killServer, otherReplicas}, {promote, newPrimary}, {writeRow, newPrimary}}},
		{"new-dead", "the new primary is down, and the former primary is read-only",
			[]failoverStep{{killServer, oldPrimary}, {promote, newPrimary}, {repointToNewPrimary, otherReplicas}, {awaitRecordedAsPrimary, newPrimary}, {startServer, oldPrimary}, {setReadOnly, oldPrimary}, {killServer, newPrimary}}},
		{"new-dead-old-followed", "the new primary is down, and the former primary is read-only and has a replica",
			[]failoverStep{{killServer, otherReplicas}, {killServer, oldPrimary}, {promote, newPrimary}, {writeRow, newPrimary}, {awaitRecordedAsPrimary, newPrimary}, {startServer, oldPrimary}, {writeRow, oldPrimary}, {setReadOnly, oldPrimary}, {startServer, otherReplicas}, {killServer, newPrimary}}},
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
	h, err := c.assignFailoverRoles(ctx)
	if err != nil {
		return "", err
	}
	var did []string
	for _, turn := range all[i].steps {
		for _, n := range h.nodes[turn.target] {
			if err := turn.run(ctx, h, n); err != nil {
				return "", fmt.Errorf("set up state %s: %w; completed steps: %s", state, err, strings.Join(did, ", "))
			}
			did = append(did, turn.description+" "+n.Name)
		}
	}
	return strings.Join(did, ", "), nil
}

// assignFailoverRoles waits until the cluster is whole, and says who is who then.
func (c *Cluster) assignFailoverRoles(ctx context.Context) (*failoverRoles, error) {
	if err := c.WaitAgreed(ctx, settleTimeout); err != nil {
		return nil, err
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}
	others := c.serversExcept(primary)
	return &failoverRoles{c, map[nodeRole][]*Node{oldPrimary: {primary}, newPrimary: others[:1], otherReplicas: others[1:]}}, c.WaitRecorded(ctx, primary, settleTimeout)
}

var (
	promote         = sqlAction("promoted", promoteStatements...)
	writeRow        = sqlAction("wrote to", "INSERT INTO lab.faults (note) VALUES ('between two primaries')")
	stopReplication = sqlAction("stopped replication on", "STOP REPLICA")
	stopReceiver    = sqlAction("stopped the I/O thread on", "STOP REPLICA IO_THREAD")

	killServer = nodeAction{"killed mysqld on", func(ctx context.Context, _ *failoverRoles, n *Node) error {
		if err := n.stopProgram(ctx, Supervisor, 0); err != nil {
			return err
		}
		return n.stopProgram(ctx, Mysqld, 0)
	}}
	startServer = nodeAction{"started", func(ctx context.Context, _ *failoverRoles, n *Node) error { return n.StartServer(ctx) }}
	setReadOnly = nodeAction{"enabled read-only on", func(ctx context.Context, h *failoverRoles, n *Node) error {
		return n.SQL(ctx, "SET GLOBAL "+h.cluster.engine.readOnlyOption)
	}}
	repointToNewPrimary = nodeAction{"repointed", func(ctx context.Context, h *failoverRoles, n *Node) error {
		return n.Attach(ctx, h.nodes[newPrimary][0])
	}}
	awaitCatchUp = nodeAction{"waited for", func(ctx context.Context, h *failoverRoles, n *Node) error {
		return awaitReplicaCaughtUp(ctx, h.cluster.newInjection(h.nodes[oldPrimary][0], n))
	}}
	awaitRecordedAsPrimary = nodeAction{"waited for the sidecars to record primary", func(ctx context.Context, h *failoverRoles, n *Node) error {
		return h.cluster.WaitRecorded(ctx, n, settleTimeout)
	}}
	acceptAsPrimary = nodeAction{"accepted", func(ctx context.Context, _ *failoverRoles, n *Node) error {
		return n.Run(ctx, "accept", "--role-only", n.Name)
	}}
	rejoinAsReplica = nodeAction{"archived errant transactions and rejoined", func(ctx context.Context, h *failoverRoles, n *Node) error {
		// Its sidecar has to have seen first that it is to follow the other.
		err := Poll(ctx, settleTimeout, time.Second, n.Name+" to rejoin", func(ctx context.Context) (bool, string) {
			err := n.Run(ctx, "rejoin", "--follow")
			return err == nil, fmt.Sprint(err)
		})
		if err != nil {
			return err
		}
		return n.WaitReplicating(ctx, settleTimeout)
	}}
	failBack = nodeAction{"repointed the replicas and failed back to", func(ctx context.Context, h *failoverRoles, n *Node) error {
		if err := n.TakeOver(ctx, h.nodes[otherReplicas]...); err != nil {
			return err
		}
		return h.cluster.WaitRecorded(ctx, n, settleTimeout)
	}}
)

func sqlAction(did string, list ...string) nodeAction {
	return nodeAction{did, func(ctx context.Context, _ *failoverRoles, n *Node) error { return n.SQL(ctx, list...) }}
}
