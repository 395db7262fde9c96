// Package topology groups the packages that decide which server is writable and where each replica
// replicates from, and that act on it. It has no code of its own.
//
// The primary's role has three owners. Package state infers it from probes and gossip, package consensus
// records it in Raft, and this group makes the servers match that record:
//
//	role         switchover, failover, and keeping the local server in its role; start here
//	promotion    ranks the candidates
//	logins       tests whether this node could replicate from each candidate
//	fence        the primary lease, which prevents split brain
//	replication  restarts, reconnects and repoints replication
//	recovery     decides whether a server that crashed can be trusted
//	historyloss  detects a primary that has lost transactions
//	external     tracks a primary's source outside the cluster
//	retention    warns before the primary purges binary logs that a replica needs
//
// They may import each other, healing/node, watchdog and config.
package topology
