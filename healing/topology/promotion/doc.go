// Package promotion ranks the replicas that could become the primary. Switchover, failover, the readiness forecast
// and the /candidate route all call [Rank], so they apply the same rules. Rank changes nothing, and does no I/O.
// Package role gathers its input and acts on the result. This package may import config and watchdog's gtidset,
// model, state and series packages, and nothing from healing.
//
// # How a candidate is chosen
//
//  1. Compute which transactions each reachable replica has executed, has received, and is expected to have once
//     it has applied its relay log (gtids.go).
//  2. Apply the table in rules.go, whose checks are in checks.go. Depending on the [Purpose], a failed rule refuses
//     the replica, ranks it lower, or is ignored.
//  3. Sort the replicas, the eligible ones first. Between two replicas, the first rule in the table that only one
//     of them passes decides. Next come the higher node.priority, and being in the old primary's zone. Then a
//     failover prefers a complete replica, and the other purposes the least lag. The name breaks the last tie.
//
// The most advanced replica does not necessarily win. Before a failover promotes the winner, it has it fetch what it
// lacks from a complete replica. Package role checks for transactions that no replica can supply.
//
// # Terms
//
//   - Here every replica is a [Candidate]. Package role calls the winner "the candidate".
//   - A guard is a safety check as the operator sees it, with an id and a verdict. It consists of one or more rules.
//   - A replica is eligible if no guard refuses it. A drawback is a failed rule that only ranks it lower.
//   - A replica is complete if others can replicate from it, and it is expected to have every transaction that any
//     such replica is expected to have.
//   - Errant transactions are on a replica but did not come from the primary. They are dataless if they change no data.
//   - The receiver is the replication I/O thread, and the applier is the SQL thread.
package promotion
