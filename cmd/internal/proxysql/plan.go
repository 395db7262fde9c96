package proxysql

import (
	"slices"

	"resilver/config"
)

// status is the status of a server in a hostgroup.
type status string

const (
	online status = "ONLINE"
	// offlineSoft starts no new transactions, and lets running ones finish.
	offlineSoft status = "OFFLINE_SOFT"
	// offlineHard also breaks the connections that are in use.
	offlineHard status = "OFFLINE_HARD"
)

// verdict is the result of a health check.
type verdict int

const (
	unknown verdict = iota // no valid answer from the node's sidecar
	pass                   // 200
	fail                   // 503
	lagging                // of a replica: it exceeds max_lag, but passes with staleLag
)

// server is a configured node and the address of its mysqld.
type server struct {
	node string
	host string
	port int
}

// health is what a node's sidecar last answered.
type health struct {
	primary verdict
	replica verdict
	// drain is nonzero while the node is draining. Each drain has a new number.
	drain uint64
}

// draining reports whether the node's sidecar has asked for its server to be drained of connections for a switchover.
func (h health) draining() bool { return h.drain != 0 }

// observation is a server with its health.
type observation struct {
	server
	health
}

// rowKey is the primary key of mysql_servers.
type rowKey struct {
	hostgroup int
	host      string
	port      int
}

// keyIn returns the key of the server's row in a hostgroup.
func (s server) keyIn(hostgroup int) rowKey { return rowKey{hostgroup, s.host, s.port} }

// row is what ProxySQL knows about a server in a hostgroup.
type row struct {
	configured status // in mysql_servers; empty if there is no such row
	runtime    status // empty if it is not loaded; a shunned server counts as online
	zeroWeight bool   // the operator keeps traffic away from it
	inUse      int    // connections that clients hold
}

// table holds the rows of the cluster's hostgroups.
type table map[rowKey]row

// status returns the runtime status of a row. A row that is missing at runtime counts as OFFLINE_HARD, because ProxySQL
// drops such a server once it has no connections.
func (t table) status(key rowKey) status {
	if runtime := t[key].runtime; runtime != "" {
		return runtime
	}
	return offlineHard
}

// withdrawnStatus returns the status that stops new traffic to a row without breaking its connections: OFFLINE_SOFT, or
// OFFLINE_HARD if the row has that status already.
func (t table) withdrawnStatus(key rowKey) status {
	if t.status(key) == offlineHard {
		return offlineHard
	}
	return offlineSoft
}

// assignment is the status that a row should have, and why.
type assignment struct {
	rowKey
	node   string
	status status
	reason string
}

// plan is the desired state of the cluster's rows.
type plan struct {
	rows []assignment
	// writer is the node that receives writes and whose sidecar confirms it; empty if there is none.
	writer string
	// claimants are the nodes that claim to be the primary and are not draining.
	claimants []string
}

// planner holds the inputs of [makePlan].
type planner struct {
	hostgroups config.ProxySQLHostgroups
	nodes      []observation
	table      table
}

// makePlan decides the status that each node should have in the writer and reader hostgroups, from the nodes' health
// checks and ProxySQL's current rows. The plan is empty if no sidecar is reachable.
func makePlan(hostgroups config.ProxySQLHostgroups, nodes []observation, current table) plan {
	p := planner{hostgroups, nodes, current}
	if !p.anyNode(func(n observation) bool { return n.primary != unknown || n.replica != unknown }) {
		return plan{}
	}

	var result plan
	result.writer, result.claimants = p.chooseWriter()
	for _, n := range nodes {
		status, reason := p.writerStatus(n, result.writer)
		result.rows = append(result.rows, assignment{n.keyIn(hostgroups.Writer), n.node, status, reason})

		if hostgroups.Reader != config.NoHostgroup {
			status, reason := p.readerStatus(n, result.writer)
			result.rows = append(result.rows, assignment{n.keyIn(hostgroups.Reader), n.node, status, reason})
		}
	}
	return result
}

func (p planner) anyNode(matches func(observation) bool) bool {
	return slices.ContainsFunc(p.nodes, matches)
}

// chooseWriter returns the node that should receive writes, or "" if none should. It also returns the claimants, which
// are the nodes that report being the primary and are not being drained for a switchover. A single claimant is the
// writer. Several claimants usually mean that some answers are out of date, which the next poll corrects. Until then,
// writes are not moved, because that could only spread a split brain. If exactly one claimant is already ONLINE in the
// writer hostgroup, it stays the writer. Otherwise there is no writer.
func (p planner) chooseWriter() (writer string, claimants []string) {
	var inService []string
	for _, n := range p.nodes {
		if n.primary != pass || n.draining() {
			continue
		}
		claimants = append(claimants, n.node)
		if p.table.status(n.keyIn(p.hostgroups.Writer)) == online {
			inService = append(inService, n.node)
		}
	}

	switch {
	case len(claimants) == 1:
		return claimants[0], claimants
	case len(inService) == 1:
		return inService[0], claimants
	default:
		return "", claimants
	}
}

// isSuperseded reports whether another node claims to be the primary and n does not.
func (p planner) isSuperseded(n observation) bool {
	return n.primary != pass && p.anyNode(func(other observation) bool { return other.primary == pass })
}

// writerStatus returns the status that n should have in the writer hostgroup, and the reason for the log. writer is the
// node chosen to receive writes, or "".
func (p planner) writerStatus(n observation, writer string) (status, string) {
	key := n.keyIn(p.hostgroups.Writer)
	switch {
	case n.node == writer:
		return online, "it is the primary"
	case writer != "" || p.isSuperseded(n):
		return offlineHard, "another node is the primary"
	case n.primary == unknown:
		return p.table.status(key), "its sidecar is unreachable"
	case n.draining():
		return p.table.withdrawnStatus(key), "it is draining for a switchover"
	case n.primary == pass:
		return p.table.withdrawnStatus(key), "several nodes claim to be the primary"
	default:
		// The failure may be brief, so running transactions are left alone.
		return p.table.withdrawnStatus(key), "it fails the /primary check"
	}
}

// readerStatus returns the status that n should have in the reader hostgroup, and the reason for the log. writer is the
// node chosen to receive writes, or "".
func (p planner) readerStatus(n observation, writer string) (status, string) {
	key := n.keyIn(p.hostgroups.Reader)
	wasWriter := p.table.status(n.keyIn(p.hostgroups.Writer)) != offlineHard
	haveReplica := p.anyNode(func(other observation) bool {
		return other.replica == pass && other.node != writer && !p.table[other.keyIn(p.hostgroups.Reader)].zeroWeight
	})
	havePrimary := p.anyNode(func(other observation) bool { return other.primary == pass || other.draining() })

	switch {
	case n.draining():
		// The switchover ends the primary's sessions, including those that only read.
		return p.table.withdrawnStatus(key), "it is draining for a switchover"
	case n.node == writer && !haveReplica:
		return online, "no replica is healthy, so the primary serves reads"
	case n.node == writer:
		return p.table.withdrawnStatus(key), "it is the primary"
	case n.replica == pass:
		return online, "it is a healthy replica"
	case n.replica == unknown && wasWriter && p.isSuperseded(n):
		return offlineHard, "it is an unreachable former primary"
	case n.replica == unknown:
		return p.table.status(key), "its sidecar is unreachable"
	case n.replica == lagging && !haveReplica && !havePrimary:
		return online, "there is no primary and no healthy replica, so lagging replicas serve reads"
	default:
		return p.table.withdrawnStatus(key), "it fails the /replica check"
	}
}

// changes returns the planned server statuses that ProxySQL does not have yet. It compares each with both the runtime
// status and the status in the table mysql_servers. The table matters too, because any client can activate it with LOAD
// MYSQL SERVERS TO RUNTIME.
func (p plan) changes(current table) []assignment {
	var changes []assignment
	for _, want := range p.rows {
		configured := current[want.rowKey].configured
		if configured == "" {
			configured = offlineHard
		}
		if configured != want.status || current.status(want.rowKey) != want.status {
			changes = append(changes, want)
		}
	}
	return changes
}

// isDrained reports whether the server is offline in both hostgroups, and ProxySQL has no connection to it in use.
func (t table) isDrained(s server, hostgroups config.ProxySQLHostgroups) bool {
	for _, key := range []rowKey{s.keyIn(hostgroups.Writer), s.keyIn(hostgroups.Reader)} {
		if t.status(key) == online || t[key].inUse > 0 {
			return false
		}
	}
	return true
}
