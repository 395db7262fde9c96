// Package role keeps the local mysqld in the role that the cluster has recorded for it. It performs switchovers and
// failovers, makes the primary writable, and runs the node.on_role hook. Package promotion ranks the candidates, package
// fence enforces the primary lease, and package replication repoints the replicas. This package may import those three,
// config, and the subpackages of watchdog. It reaches its mysqld, Raft and the other sidecars through the interfaces in
// [Options].
//
// # Terms
//
//   - The record ([state.PrimaryRecord]) is the entry in Raft that names the primary. Its epoch is its version.
//     Proposing a record is a compare-and-set on the epoch, so only one of two competing proposals succeeds.
//   - A role change is a switchover (the primary is alive) or a failover (it is not). The record holds its stage.
//   - The candidate is the replica chosen to become the primary. To repoint a replica is to change its source.
//   - The primary lease is a permission to be writable that a quorum (majority) of sidecars must renew within its
//     TTL. A primary that cannot renew it is fenced: set read-only, or killed. Only a primary with a lease is
//     failed over automatically. To arm the lease is to start enforcing it.
//   - A guard is a safety check with an id, shown to the operator. Guard ids, JSON names and log keys are stable
//     interfaces, so some differ from the Go names beside them.
//   - An observation is the result of one probe of mysqld. The watchdog loop makes one every probe.interval.
//   - The view is what gossip reports about the other nodes. It may be out of date.
//   - The receiver is the replication I/O thread, and the applier is the SQL thread.
//
// # Reconciling
//
// Each sidecar changes only its own server. It derives its next task from the record, a fresh observation and its
// [PersistentState] (tasks.go). The coordinator of a role change advances the record, and calls [Reconciler.Reconcile]
// on the other nodes to save time. They would do the same after their next probe, so a role change that a crash
// interrupts needs no separate recovery code.
//
// # Switchover
//
// The old primary's sidecar coordinates (switchover_plan.go, switchover.go).
//
//  1. It ranks the replicas, checks the guards, and lets the candidate catch up while writes continue.
//  2. It records [state.StageDemoting], configures mysqld to start read-only, disables its scheduled events, and
//     drains the clients (drain.go). It then sets mysqld read-only, and waits until the candidate has applied
//     everything. Any failure makes it writable again.
//  3. It records the candidate as the primary, at [state.StagePromoting]. From here on there is no rollback.
//  4. The other nodes repoint themselves. The candidate removes its source, makes its server writable, and records
//     [state.StageDone] (writable.go). If it crashes in between, it is checked like any restarted primary.
//
// The old primary cannot write because its own sidecar has set it read-only before proposing the candidate.
//
// # Failover
//
// Every replica's sidecar coordinates, in rounds (failover.go). A round asks all nodes for their state, chooses a
// candidate (failover_plan.go), checks the guards (failover_guards.go), and takes at most one step. If two
// coordinators disagree, Raft accepts one proposal. So a failover depends on no particular node.
//
//  1. When no reachable sidecar has had a response from the primary for one TTL, a coordinator records
//     [state.StageLeaseExpiring]. Sidecars now refuse to renew the lease. Replicas stop their receivers, so they
//     acknowledge no more commits and their GTID sets are final. (A MariaDB replica with a stopped applier is an
//     exception; see package replication.) A primary that returns now aborts the failover.
//  2. The candidate is the best eligible replica in the order of package promotion, unless an operator names one.
//     It applies its relay log, and fetches what it lacks from a more advanced replica.
//  3. Once it has caught up and the old primary is fenced, a coordinator records it as the primary, at
//     [state.StagePromoting]. An automatic failover also waits for policy.failover_after.
//  4. The nodes finish as in a switchover.
//
// The old primary counts as fenced if its own sidecar confirms that, or if a quorum of sidecars have seen
// StageLeaseExpiring and every renewal they granted has expired. That quorum overlaps the one that granted the last
// renewal, and the primary fences itself before a renewal expires; package fence gives the timing. A restart does
// not undo the fencing: a primary takes the lease only if mysqld starts read-only (lease.go), and is made writable
// only after checking the record and the lease (setServerWritable). A primary that cannot enforce the lease removes
// it from the record first, and is then not failed over.
//
// # A primary that runs, but cannot commit
//
// A primary with a hung disk or an unreachable SQL port still renews its lease, so no replica starts a failover.
// Instead its own sidecar steps down (impaired.go, stepdown.go). `resilver switch --force` does the same (force.go).
//
//  1. A replica evaluates the guards of the failover that the primary proposes. Nothing changes if one fails.
//  2. The primary fences its server, reads the final position if it can, and lets the replicas receive it.
//  3. It records [state.StageLeaseExpiring] with that position. No lease has to expire, because the sidecar that has
//     fenced the server makes this proposal.
//  4. The replica completes the failover. If it cannot, and the old primary still runs, that aborts the failover.
//
// # A primary whose mysqld has crashed
//
// With policy.failover_after_crash, its sidecar steps down in the same way as soon as it sees the process end (crash.go).
// There is nothing left to fence, because mysqld restarts read-only. The replicas judge the data loss by the last lease
// renewal, as in any failover. If the failover still waits when mysqld is back, the primary aborts it.
//
// # Other files
//
// autofailover.go decides whether automatic failover is on.
//
// restore.go fences the primary for a restore, which package rebuild coordinates.
//
// restart.go checks a restarted primary, and promotes a replica if the primary has lost transactions or keeps
// crashing. dataloss.go, stale.go and diverged.go determine what a failover would lose. readiness.go forecasts whether one would succeed.
// candidates.go builds the input of package promotion, and hook.go runs node.on_role.
//
// arbiter.go is the part of a node without mysqld, which counts towards the quorum and is never a candidate.
//
// semisync_primary.go and semisync_replica.go connect package semisync. semisync_eligibility.go says whether this replica
// should acknowledge, and semisync_leave.go takes it out for healing.
//
// repoint.go connects package replication.
//
// shutdown.go hands the role over before a planned stop of mysqld.
//
// dispatch.go routes an operator's `resilver switch`. readonly.go and readonly_replica.go set a server read-only
// that is writable although it is not the primary. confirm.go checks the record with a quorum after mysqld starts,
// and discovery.go finds a primary that resilver did not promote.
package role
