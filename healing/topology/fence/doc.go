// Package fence prevents split brain under policy.failover: auto. It implements the primary lease, which ensures
// that the old primary has stopped accepting writes before another node is made writable. It does not decide when
// to fail over or which node is writable: package role does. It may import watchdog's model, state and sys
// packages, but not role.
//
// # Terms
//
//   - The primary lease is a time-limited permission to be writable. It is unrelated to the rebuild lease.
//   - To fence a server is to set it read-only and disconnect its clients, or to kill mysqld if that fails.
//   - A holder ([LeaseHolder]) runs on the primary, renews the lease, and fences mysqld if it cannot. It is armed
//     while it has a lease to enforce. There are two: the sidecar, and a standby process ("fence process" in messages)
//     that runs the same code in case the sidecar is dead or frozen.
//   - A voter ([LeaseVoter]) runs in each other sidecar. By granting a renewal it promises not to agree to a new
//     primary for one TTL (time to live).
//   - A quorum is a majority of the lease's members, of which the primary is one.
//   - The record is the entry in Raft that names the primary, and the epoch is its version number.
//
// # Why the old primary cannot write
//
// The TTL is 70% of policy.failover_after, by default 7 s. The holder then renews every second. It asks the voters
// directly instead of through Raft, so that neither an election nor a full disk fences a healthy primary. Let T be
// the time at which it sent the last renewal that a quorum granted:
//
//	T + 4.67 s   a third of the TTL is left: the holder starts to set mysqld read-only
//	T + 6.43 s   if that has not succeeded, the holder kills mysqld, which restarts read-only
//	T + 7 s      the lease expires
//	T + 7.07 s   the earliest time at which a promise for that renewal expires
//
// The holder counts from before it sends the request. A voter counts from when it receives it, and adds 1% for clock
// drift. So every promise outlasts the lease. Only durations are exchanged, and clocks need not be synchronized.
//
// A failover first sets the record to [state.StageLeaseExpiring]. A voter that sees this refuses further renewals.
// The failover then waits until a quorum of voters have seen it and have no promise left. Any two quorums share a
// member, so the last lease has expired by then, and the primary cannot get another. A restarted voter has forgotten
// its promises, and therefore assumes that it made one at startup.
//
// There is one exception to the quorum: sidecars that are provably stopped need not vote (see renew.go).
//
// The argument needs one of the two holders to run as long as mysqld does. The "fenced" safety check of package role
// blocks a failover if mysqld was seen to outlive both.
//
// # Files
//
// Start with holder.go. Its three loops are in probe.go, renew.go and fence.go, and voter.go is the other side of a
// renewal. store.go has the files that the two holders share. observations.go tracks the GTIDs that a renewal
// reports, and shutdown.go decides when a server that is shutting down counts as fenced.
package fence
