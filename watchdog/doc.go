// Package watchdog holds the loop, and what it is to do about the state of its node: package
// watchdog/state says what a node is, Decide what is done. That is pure: values in, value out, no
// I/O and no clock but the now it is given.
//
// Where to look:
//   - loop.go: the loop that looks, assesses, decides and acts. loop_cure.go tries the cures that
//     need no lease, by healing/topology/replication, and cures.go keeps what became of them; loop_rebuild.go
//     hands the others to package healing. lease_contract.go is what both ask of gossip/consensus.
//     loop_report.go: what the others and load balancers are told; outlook.go: what becomes of a
//     node that is not well, in words.
//   - decide.go: what is done, by the guards of guardtable.go, which guards.go and
//     guards_*.go judge. The keys they go by are in config/policy.go, and come as the Policy of
//     policy.go. What only servers and disks can tell is a field of Facts, filled by healing/rebuild/preflight.
//     budget.go: how budgets and the cooldown are counted, here and by the lease.
//     donors*.go: who gives the copy; peers.go: what another node answers who asks it.
//     repair_decide.go: whether single rows are repaired before any copy.
//   - oldprimary_close.go closes an old primary that came back and accepts writes;
//     rejoin_decide.go says how a server comes to follow the present one, rejoin_follow.go has it
//     do so, by healing/topology/replication.
//
// It speaks no SQL, opens no socket and touches no file; the small interfaces
// it declares are satisfied by watchdog/mysql, gossip, gossip/consensus and
// healing, which only the composition root brings together.
package watchdog
