// Package replication fixes replication on this node in the ways that need no clone:
//
//	remediator.go  restarts stopped threads once the cause is gone, and fetches damaged relay logs
//	               again if the source still has their transactions (start here)
//	repoint.go     makes the primary this server's source
//	pending.go     finishes a source change that was interrupted
//	reconnect.go   restarts a waiting I/O thread as soon as the primary is back
//
// The watchdog chooses the remedy, package role chooses the primary, and watchdog/mysql has the SQL.
// Of healing, this package imports only node/threads.
package replication
