// Package consensus is what the sidecars have agreed on: the right to rebuild with its fencing token,
// the history and budgets of rebuilds, pauses, the breaker, settings, and who the primary is. All
// of it is one document in a raft group, which this package forms and keeps.
//
// The leader judges each command, by a ledger that is pure and reads no clock, and writes "if
// unchanged since N, set these keys". The other copies judge nothing.
//
// Only a committed entry of the log gives authority: raft's own State and
// VerifyLeader, and gossip, are hints. The holder's authority ends by the holder's own clock,
// counted from before its request was first sent; the leader expires a lease
// only a full time to live, and the clocks' drift, after this node itself
// applied its last renewal. So two holders never overlap, whichever node leads.
//
// Where to look:
//
//	node.go, options.go, identity.go      starts and stops all of it
//	leases.go, heldlease.go                    what the sidecar asks for; a lease in this node's hand
//	command.go, submit.go, handler.go     a command, and its way to the leader
//	document.go, fsm.go               what the group agrees on; this node's copy of it
//	clusterstate.go                             the document as this release reads it
//	grant.go, operations.go               what commands do: grant, budgets and history; renewal and release
//	primary.go, settings.go, removed.go   the primary; keys for all nodes; nodes that were taken out
//	recordcache.go                         what a node knows of these three where it hears no leader
//	clock.go                              how long a lease lasts, by whose clock
//	leader.go                               the leader's work, and handing it over
//	bootstrap.go, members.go              the group is formed, and kept
//	quorumrecovery.go                       a new group, where the majority is lost for good
//	legacy.go                            logs and members of earlier releases; the change-over
//	raftinstance.go, store.go, stream.go  raft, on a disk and a network that may fail
//
// It knows nothing of MySQL, decides nothing about rebuilding, and listens on
// no port: connections, remote calls and the list of members are given to it.
package consensus
