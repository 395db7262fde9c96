// Package semisync is the primary's part of policy.semi_sync: auto and strict. It decides which replicas acknowledge
// commits and how many the primary waits for, and records that in Raft as a [state.ManagedSemiSync]. Package role
// configures the replicas from that record, and checks it in a failover. This package may import config and the
// subpackages of watchdog, but not role.
//
// # Invariants
//
//  1. Every node that may acknowledge is in Acknowledgers. Neither engine can choose whose acknowledgement counts, so
//     an unreachable node stays there: it could reconnect at any time.
//  2. A writable primary waits for at least Guaranteed replicas, and that many Acknowledgers have received each
//     acknowledged commit.
//
// A failover is therefore lossless if fewer than Guaranteed Acknowledgers are missing. Each change is a compare-and-set
// of the primary record, so it either precedes a failover or fails.
//
// # Changes
//
// A barrier reads the end of the primary's binary log, and then waits until enough replicas have received it.
//
//	add a replica      it has caught up; record it; it turns semi-sync on and reconnects
//	remove a replica   record it as Leaving; it confirms that it is off; barrier; remove it from the record
//	raise the count    record WaitFor; change the server; barrier; record Guaranteed
//	lower the count    record WaitFor and Guaranteed; change the server
//
// Removing and raising each take two records. Without Leaving, a replica that has confirmed could restart, find itself
// in the record, and acknowledge again. Without WaitFor, a proposal of Guaranteed that has timed out could be committed
// after the primary had gone back to the lower count. Servers only ever follow the record, so a sidecar that crashes
// between two steps needs no recovery.
//
// # Replicas that cannot apply
//
// A failover has to wait for a replica that alone has received a commit, and cannot apply it. So a replica whose applier
// is stopped or blocked is removed while enough others acknowledge, and is added again as a last resort.
//
// MariaDB discards the relay log when its receiver restarts beside a stopped applier. To leave, such a replica only
// stops the receiver, and starts it after its removal. To join, it is recorded without a Run until it has fetched
// its relay log again.
//
// A receiver that waits for disk space cannot be stopped. That replica disables semi-sync for later connections, and the
// primary ends the current one.
//
// # Commits that the second invariant does not cover
//
// A restart or repair may discard a replica's relay log. Its entry names the mysqld process, and a failover does not
// rely on another one until a barrier has passed. Likewise, the replicas of a new primary may lack commits from before
// its promotion. A failover checks those by GTID.
//
// # Files
//
// plan.go computes the next record and has no side effects. controller.go carries it out, activate.go starts and ends
// the management, and rolechange.go computes the record of a new primary. cmd/resilver-lab/simulation tests them
// together with failovers, and checks the invariants in every run.
package semisync
