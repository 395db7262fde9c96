// Package replication owns the replication of the live server: its source, its two threads, and whether it acknowledges
// commits. The receiver is the I/O thread, and the applier is the SQL thread.
//
// # Reconciling
//
// [Want] says what the server should have (want.go), and [Next] gives the one step that brings it closer (next.go).
// Neither does I/O. The [Reconciler] observes the server, runs that step, and observes again (reconciler.go, apply.go).
// So a change that an error or a crash has interrupted is continued like any other. A step that has failed is postponed
// (backoff.go), and the others go on.
//
// # What is saved
//
// An operator's STOP REPLICA looks like resilver's. So the operator's [Intent] is saved before the first change, and
// deleted once the server matches it again (intent.go). Without one, the server is as the operator wants it. [Memory]
// tells a replica that a role change has left behind from a deliberate chain (memory.go). legacy.go converts what earlier
// releases saved.
//
// # Jobs
//
// A scan, a rebuild or a restart takes a [Hold], states what it needs, and waits for that (hold.go, needs.go). One hold
// is active at a time. A role change revokes it, unless the job is changing the server's data. remedy.go has the jobs
// that the watchdog requests.
//
// A failover waits at most a second for each write to state_dir, and goes on if that fails. Fencing does not use this
// package.
//
// # Pitfalls
//
//   - MariaDB discards the relay log when a thread starts while both are stopped. That log may have the only other copy
//     of acknowledged commits. So the applier finishes the log before both threads are stopped. Otherwise they are
//     started only if the source can send those transactions again (relaylog.go).
//   - START REPLICA does not remove the UNTIL condition of a running applier, which would stop later for no visible
//     reason. So such an applier is stopped first.
//   - A change of the source may remove the replica's delay and filters before it sets them again (source.go).
//   - An operator may promote the server at any time. No applier is started on a writable server.
package replication
