// Package lease is the cluster-wide right to rebuild, and the record of who the
// primary is, kept in a raft group of all sidecars. It holds the lease with its
// fencing token, the history and budgets of rebuilds, pauses and the breaker, forms
// the group, and keeps its membership.
//
// Only a committed entry of the log gives authority: raft's own State and
// VerifyLeader, and gossip, are hints. The machine that the log drives is pure
// and reads no clock. The holder's authority ends by the holder's own clock,
// counted from before its request was first sent; the leader expires a lease
// only a full time to live, and the clocks' drift, after this node itself
// applied its last renewal. So two holders never overlap, whichever node leads.
//
// Where to look: node.go starts and stops all of it; leases.go is what the
// sidecar asks for, held.go a lease in this node's hand. A command goes by
// submit.go to the leader, whose handler.go answers, in the words of wire.go. The
// machine is machine.go, its state state.go, what commands do to that
// operations.go and, for a grant and the budgets, grant.go; primary_record.go is
// the record of the primary, and of those before it, which primary_keep.go moves.
// formation.go and members.go form the group and keep it, lead.go and lead_transfer.go are
// the leader's work, and raftinstance.go, store.go and stream.go run raft on a disk and
// a network that may fail.
//
// It knows nothing of MySQL, decides nothing about rebuilding, and listens on
// no port: connections, remote calls and the list of members are given to it.
package lease
