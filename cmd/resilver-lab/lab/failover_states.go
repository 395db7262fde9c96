package lab

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// promoteStatements turn a replica into a primary. Turning read_only off also turns super_read_only off.
var promoteStatements = []string{"STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only=OFF"}

// PromoteWithSQL makes n the primary with plain SQL, as an operator would in a forced switchover. It does not wait for n to
// catch up. It sets the old primary read-only, and repoints all other nodes to n, including the old primary.
func (c *Cluster) PromoteWithSQL(ctx context.Context, n *Node) error {
	previous, err := c.Primary(ctx)
	if err != nil {
		return err
	}
	if err := previous.ExecSQL(ctx, "SET GLOBAL "+c.engine.readOnlyOption); err != nil {
		return err
	}

	if err := n.ExecSQL(ctx, promoteStatements...); err != nil {
		return err
	}

	for _, other := range c.serversExcept(n) {
		if err := other.ReplicateFrom(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

// PromoteExternally promotes a replica as external failover tools do: it first repoints the other nodes to it, and then makes it
// writable. It does not touch the old primary.
func (n *Node) PromoteExternally(ctx context.Context, others ...*Node) error {
	for _, other := range others {
		if err := other.ReplicateFrom(ctx, n); err != nil {
			return err
		}
	}
	return n.ExecSQL(ctx, promoteStatements...)
}

// FailoverState is a state that an incomplete failover by an operator or an external tool can leave a cluster in.
type FailoverState struct {
	Name    string
	Summary string         // one line
	steps   []failoverStep // lead from a healthy cluster to this state
}

// failoverStep applies an action to each node that has the target role, one node at a time.
type failoverStep struct {
	nodeAction
	target nodeRole
}

// nodeRole is the part that a node plays in a [FailoverState].
type nodeRole int

const (
	oldPrimary    nodeRole = iota // the primary before the first step
	newPrimary                    // the replica that is promoted
	otherReplicas                 // all remaining servers
)

// nodeAction is an operation on one node while a [FailoverState] is set up.
type nodeAction struct {
	description string // in the past tense; the node's name is appended
	run         func(context.Context, *failoverRoles, *Node) error
}

// failoverRoles says which nodes play which role while a [FailoverState] is set up.
type failoverRoles struct {
	cluster *Cluster
	nodes   map[nodeRole][]*Node
}

// FailoverStates returns all failover states, in the order in which `resilver-lab failover` lists them.
func FailoverStates() []FailoverState {
	return []FailoverState{
		{
			Name:    "replica-below-old",
			Summary: "a replica still replicates from the former primary, which is read-only",
			steps: []failoverStep{
				{killServer, otherReplicas},
				{killServer, oldPrimary},
				{promote, newPrimary},
				{startServer, oldPrimary},
				{writeRow, oldPrimary},
				{setReadOnly, oldPrimary},
				{startServer, otherReplicas},
			},
		},
		{
			Name:    "replica-ahead",
			Summary: "a replica has transactions that the new primary lacks",
			steps: []failoverStep{
				{stopReceiver, newPrimary},
				{writeRow, oldPrimary},
				{awaitCatchUp, otherReplicas},
				{killServer, oldPrimary},
				{promote, newPrimary},
				{repointToNewPrimary, otherReplicas},
			},
		},
		{
			Name:    "replica-ahead-hidden",
			Summary: "a replica has transactions that neither primary has, hidden by higher GTID sequence numbers",
			steps: []failoverStep{
				{stopReceiver, newPrimary},
				{writeRow, oldPrimary},
				{awaitCatchUp, otherReplicas},
				{killServer, oldPrimary},
				{promote, newPrimary},
				{repointToNewPrimary, otherReplicas},
				{awaitRecordedAsPrimary, newPrimary},
				{writeRow, newPrimary},
				{writeRow, newPrimary},
				{startServer, oldPrimary},
				{rejoinAsReplica, oldPrimary},
				{killServer, newPrimary},
				{failBack, oldPrimary},
				{writeRow, oldPrimary},
				{writeRow, oldPrimary},
			},
		},
		{
			Name:    "both-open-none-follows",
			Summary: "both primaries are writable, and the new one has no replica yet",
			steps: []failoverStep{
				{killServer, otherReplicas},
				{killServer, oldPrimary},
				{promote, newPrimary},
				{startServer, oldPrimary},
			},
		},
		{
			Name:    "both-open-replica-stopped",
			Summary: "both primaries are writable, and replication from the new one is stopped",
			steps: []failoverStep{
				{killServer, oldPrimary},
				{promote, newPrimary},
				{repointToNewPrimary, otherReplicas},
				{stopReplication, otherReplicas},
				{startServer, oldPrimary},
			},
		},
		{
			Name:    "both-open-one-named",
			Summary: "both primaries are writable; the former has the replicas, but an operator accepted the new one",
			steps: []failoverStep{
				{killServer, otherReplicas},
				{killServer, oldPrimary},
				{promote, newPrimary},
				{writeRow, newPrimary},
				{awaitRecordedAsPrimary, newPrimary},
				{startServer, oldPrimary},
				{startServer, otherReplicas},
				{acceptAsPrimary, newPrimary},
			},
		},
		{
			Name:    "detached",
			Summary: "a replica was detached and made writable while the primary kept running",
			steps: []failoverStep{
				{killServer, otherReplicas},
				{promote, newPrimary},
				{writeRow, newPrimary},
			},
		},
		{
			Name:    "new-dead",
			Summary: "the new primary is down, and the former primary is read-only",
			steps: []failoverStep{
				{killServer, oldPrimary},
				{promote, newPrimary},
				{repointToNewPrimary, otherReplicas},
				{awaitRecordedAsPrimary, newPrimary},
				{startServer, oldPrimary},
				{setReadOnly, oldPrimary},
				{killServer, newPrimary},
			},
		},
		{
			Name:    "new-dead-old-followed",
			Summary: "the new primary is down, and the former primary is read-only and has a replica",
			steps: []failoverStep{
				{killServer, otherReplicas},
				{killServer, oldPrimary},
				{promote, newPrimary},
				{writeRow, newPrimary},
				{awaitRecordedAsPrimary, newPrimary},
				{startServer, oldPrimary},
				{writeRow, oldPrimary},
				{setReadOnly, oldPrimary},
				{startServer, otherReplicas},
				{killServer, newPrimary},
			},
		},
	}
}

// SetUpFailoverState puts a healthy cluster into the [FailoverState] with that name. It returns a description of the steps that
// it took.
func (c *Cluster) SetUpFailoverState(ctx context.Context, stateName string) (string, error) {
	states := FailoverStates()
	index := slices.IndexFunc(states, func(s FailoverState) bool { return s.Name == stateName })
	switch {
	case index < 0:
		return "", fmt.Errorf("unknown state %q: run `resilver-lab failover` to list the states", stateName)
	case len(c.Nodes) < 3:
		return "", fmt.Errorf("failover states need at least 3 nodes, but this lab has %d", len(c.Nodes))
	}

	roles, err := c.assignFailoverRoles(ctx)
	if err != nil {
		return "", err
	}

	var completed []string
	for _, step := range states[index].steps {
		for _, n := range roles.nodes[step.target] {
			if err := step.run(ctx, roles, n); err != nil {
				return "", fmt.Errorf("set up state %s: %w; completed steps: %s", stateName, err, strings.Join(completed, ", "))
			}
			completed = append(completed, step.description+" "+n.Name)
		}
	}
	return strings.Join(completed, ", "), nil
}

// assignFailoverRoles waits until the cluster is healthy and has recorded its primary. It chooses the first replica as
// the new primary.
func (c *Cluster) assignFailoverRoles(ctx context.Context) (*failoverRoles, error) {
	if err := c.WaitAllHealthy(ctx, settleTimeout); err != nil {
		return nil, err
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}

	replicas := c.serversExcept(primary)
	roles := &failoverRoles{
		cluster: c,
		nodes: map[nodeRole][]*Node{
			oldPrimary:    {primary},
			newPrimary:    replicas[:1],
			otherReplicas: replicas[1:],
		},
	}
	return roles, c.WaitRecordedAsPrimary(ctx, primary, settleTimeout)
}

// The actions from which the failover states are built.
var (
	promote         = sqlAction("promoted", promoteStatements...)
	writeRow        = sqlAction("wrote to", "INSERT INTO lab.faults (note) VALUES ('between two primaries')")
	stopReplication = sqlAction("stopped replication on", "STOP REPLICA")
	stopReceiver    = sqlAction("stopped the I/O thread on", "STOP REPLICA IO_THREAD")

	killServer = nodeAction{
		description: "killed mysqld on",
		run: func(ctx context.Context, _ *failoverRoles, n *Node) error {
			if err := n.stopProgram(ctx, Supervisor, 0); err != nil {
				return err
			}
			return n.stopProgram(ctx, Mysqld, 0)
		},
	}
	startServer = nodeAction{
		description: "started",
		run:         func(ctx context.Context, _ *failoverRoles, n *Node) error { return n.StartServer(ctx) },
	}
	setReadOnly = nodeAction{
		description: "enabled read-only on",
		run: func(ctx context.Context, roles *failoverRoles, n *Node) error {
			return n.ExecSQL(ctx, "SET GLOBAL "+roles.cluster.engine.readOnlyOption)
		},
	}
	repointToNewPrimary = nodeAction{
		description: "repointed",
		run: func(ctx context.Context, roles *failoverRoles, n *Node) error {
			return n.ReplicateFrom(ctx, roles.nodes[newPrimary][0])
		},
	}
	awaitCatchUp = nodeAction{
		description: "waited for",
		run: func(ctx context.Context, roles *failoverRoles, n *Node) error {
			return awaitReplicaCaughtUp(ctx, roles.cluster.newInjection(roles.nodes[oldPrimary][0], n))
		},
	}
	awaitRecordedAsPrimary = nodeAction{
		description: "waited for the sidecars to record primary",
		run: func(ctx context.Context, roles *failoverRoles, n *Node) error {
			return roles.cluster.WaitRecordedAsPrimary(ctx, n, settleTimeout)
		},
	}
	acceptAsPrimary = nodeAction{
		description: "accepted",
		run: func(ctx context.Context, _ *failoverRoles, n *Node) error {
			return n.RunResilver(ctx, "accept", "--role-only", n.Name)
		},
	}
	rejoinAsReplica = nodeAction{
		description: "archived errant transactions and rejoined",
		run: func(ctx context.Context, _ *failoverRoles, n *Node) error {
			// The command fails until the node's sidecar has noticed that there is a new primary.
			err := Poll(ctx, settleTimeout, time.Second, n.Name+" to rejoin", func(ctx context.Context) (bool, string) {
				err := n.RunResilver(ctx, "rejoin", "--follow")
				return err == nil, fmt.Sprint(err)
			})
			if err != nil {
				return err
			}
			return n.WaitReplicating(ctx, settleTimeout)
		},
	}
	failBack = nodeAction{
		description: "repointed the replicas and failed back to",
		run: func(ctx context.Context, roles *failoverRoles, n *Node) error {
			if err := n.PromoteExternally(ctx, roles.nodes[otherReplicas]...); err != nil {
				return err
			}
			return roles.cluster.WaitRecordedAsPrimary(ctx, n, settleTimeout)
		},
	}
)

// sqlAction returns an action that runs statements on the node.
func sqlAction(description string, statements ...string) nodeAction {
	return nodeAction{
		description: description,
		run:         func(ctx context.Context, _ *failoverRoles, n *Node) error { return n.ExecSQL(ctx, statements...) },
	}
}
