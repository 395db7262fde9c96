// Package threads owns the replication threads of the live server. Any code that stops or starts them does so under a
// named hold. The receiver is the I/O thread, and the applier is the SQL thread.
//
// # Holds
//
// One [Hold] is active at a time (owner.go). Before a hold stops a thread, it saves a [Record] of that (store.go), and
// the owner starts the thread again when the hold is released, is pre-empted or dies with the sidecar (resume.go). A
// stopped thread without a record was stopped by an operator, and stays stopped. holder.go lists the holders and their
// rules, and hold.go what they can do.
//
// # Failover
//
// A failover needs the receiver stopped and the applier running (rolechange.go). It pre-empts the active hold, except
// that of a row repair or a rebuild; such a node is not promoted. From the start of a failover until the server is
// repointed, the receiver is reserved: only the role change starts it. A hold that ends meanwhile leaves its stopped
// receiver to the role change.
//
// A failover waits at most a second for a write, and goes on if its record cannot be saved. Fencing does not use this
// package.
//
// # Pitfalls
//
//   - MariaDB discards the relay log when a thread starts while both are stopped. That log may have the only other copy
//     of acknowledged commits. So the owner lets the applier finish the log before it stops both threads, and otherwise
//     starts them only if the source can send those transactions again.
//   - START REPLICA does not remove the UNTIL condition of a running applier, which would stop later for no visible
//     reason. So the owner stops such an applier first.
//   - An operator may promote the server at any time. The owner starts no applier on a writable server.
package threads
