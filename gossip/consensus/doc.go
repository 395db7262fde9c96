// Package consensus holds the state that the sidecars agree on: the primary, the rebuild lease with its fencing
// token, the rebuild history and budgets, pauses, the breaker and cluster-wide settings. That state is one document
// in a Raft cluster, which this package bootstraps and maintains.
//
// The leader evaluates each command with pure functions that read no clock, and commits the result as "if unchanged
// since N, set these keys". Followers apply that without evaluating the command.
//
// Only a committed log entry grants authority; gossip and Raft's State and VerifyLeader are hints. The holder of
// the rebuild lease times its expiry on its own clock, from before it first sent the request. The leader expires
// the lease only a full TTL, plus an allowance for clock drift, after it applied the last renewal itself. Two
// holders therefore never overlap, whichever node is the leader.
//
// The package knows nothing about MySQL, does not decide when to rebuild, and listens on no port: its caller
// supplies connections, remote calls and the member list. It must not import watchdog/mysql, healing or cmd.
//
// # Terms
//
//   - A serial is the sequence number of a command. A token identifies one grant of a lease, and an epoch is the
//     version of the primary record or of the settings. Both are derived from serials.
//   - A lease starts in the copying phase, in which it expires unless it is renewed. It enters the critical phase
//     before the holder stops mysqld, and then never expires.
//   - An incarnation is a random id that a node gets whenever it starts without a Raft log.
//   - The protocol version tells a sidecar's release; see state.CurrentProtocol. Its JSON key is "edition".
//   - Legacy releases (up to 0.3) stored commands, which every member evaluated. The migration is the log entry that
//     starts the document, in such a log or in an empty one.
//   - A quorum recovery forms a new Raft cluster from one survivor, after a majority is permanently lost.
//
// # Files
//
// Start with node.go and command.go, or with primary.go to follow a failover:
//   - node.go, options.go, identity.go: startup and shutdown
//   - leases.go, heldlease.go: the lease API, and a lease that this node holds
//   - view.go, metrics.go: the state as reported to the rest of the sidecar
//   - command.go, submit.go, rpc.go: commands, and how they reach the leader
//   - relay.go: how the primary reaches a leader that it is partitioned from
//   - document.go, fsm.go: the replicated document, and this node's copy
//   - clusterstate.go: the document as this release interprets it
//   - grant.go: granting, renewing, releasing and expiring the lease
//   - history.go, breaker.go: the rebuild history and budget charges; the circuit breaker
//   - operator.go: pause, resume, ack and accept
//   - repairlease.go, switchover.go: a row repair or a switchover during another node's rebuild
//   - primary.go, failovers.go: the primary record; past failovers and their data loss
//   - restore.go: the return of the whole cluster to a backup
//   - settings.go, removed.go: cluster-wide settings; removed nodes
//   - recordcache.go: the primary, settings and removed nodes as known without a leader
//   - clock.go: how long a lease lasts, and how wrong wall clocks are corrected
//   - leader.go: the leader's tasks, and leadership transfer
//   - bootstrap.go, members.go, survey.go: forming the cluster, changing its membership, and polling the members
//   - quorumrecovery.go: forming a new cluster after a permanent loss of quorum
//   - legacy.go, migration.go: the logs and snapshots of legacy releases, and the migration from them
//   - release.go: which releases work together with this one
//   - raftinstance.go, store.go, stream.go, raftlogger.go: running Raft on a disk and a network that can fail
package consensus
