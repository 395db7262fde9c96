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
// Where to look:
//
//	node.go, options.go               starts and stops all of it
//	leases.go, held.go                what the sidecar asks for; a lease in this node's hand
//	command.go, submit.go             a command, and its way to the leader
//	handler.go, wire.go               the answers to other nodes, and their form
//	document.go, machine.go           what the group agrees on; this node's copy of it
//	ledger.go                         the document as this release reads it
//	grant.go, operations.go           what commands do: grant, budgets and history; renewal and release
//	primary_*.go                      the record of the primary, and how it moves
//	settings.go                       keys that are set for all nodes
//	earlier.go                        logs and members of earlier releases; the change-over
//	clock.go                          how long a lease lasts, by whose clock
//	lead*.go                          the leader's work, and handing it over
//	formation.go, members.go          the group is formed, and kept
//	askmembers.go, remembered.go      what a node knows besides its copy of the log
//	remove.go, removed.go             a node is taken out, and kept out
//	lostmajority.go                   a new group, where the majority is lost for good
//	raft*.go, store.go, stream.go     raft, on a disk and a network that may fail
//
// It knows nothing of MySQL, decides nothing about rebuilding, and listens on
// no port: connections, remote calls and the list of members are given to it.
package lease
