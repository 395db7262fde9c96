// Package healing owns the [Healer], which starts, cancels and resumes this node's rebuild, reports its
// progress, and prunes old datadirs. A node runs at most one rebuild at a time. Package policy decides
// whether one is needed, and package consensus grants the lease for it. Start reading at Healer.Begin.
//
// The packages below this one contain the procedures that change a server or its files:
//
//	rebuild   the steps of a rebuild, its journal, and recovery after a crash
//	topology  switchover, failover, fencing and repointing
//	rows      comparing, repairing and archiving rows
//	clone     copying a donor's data
//	node      the local mysqld and its files
//	accounts  the database accounts of containers
//
// Imports run accounts → rebuild → {clone, rows} → node ← topology. All may import watchdog and config.
// None imports gossip: they reach other nodes through interfaces.
package healing
