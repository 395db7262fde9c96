// Package watchdog holds the words of resilver and its judgement: what was
// observed of one replica, what that means (Diagnose), and what is to be done
// about it (Decide). Both are pure: values in, value out, no I/O and no clock
// but the now they are given. The loop that feeds them is here too.
//
// Where to look:
//   - state.go: what counts as healthy, and what a node is still fit for that is not;
//     serving.go: what load balancers are told.
//   - look.go: what one look means; assess.go: what it means after those
//     before. errortable.go, errors_*.go: each error of replication, by its number;
//     conditiontable.go: what a reason comes to, and its cures. diagnosis.go: what becomes of the
//     diagnosis where a replica runs well, but lacks a table or has other rows.
//   - report.go: what a node tells the others; view.go: the cluster by these reports.
//     role.go, primary*.go: who the primary is, by reports and by the group's record.
//   - decide.go: what is done, by the guards of guardtable.go, which guards.go and
//     guards_*.go judge. The keys they go by are in config/policy.go, and come as the Policy of
//     policy.go. What only servers and disks can tell is a field of Facts, filled by healing/survey.
//     budget.go: how budgets and the cooldown are counted, here and by the lease.
//   - ladder.go: which cure has its turn; cures.go: which there are, and what became of those
//     that were tried. repair_decide.go: whether single rows are repaired before any copy.
//   - between.go: what a server is between two roles, and what is done about it.
//     oldprimary_close.go closes an old primary that came back and accepts writes; between.go is also
//     about a server that is to follow the present one, rejoin_follow.go has it do so, by
//     healing/threads.
//   - loop.go: the loop that goes through all of this, and notices a fault. loop_cure.go
//     tries the cures that need no lease, by healing/threads; loop_rebuild.go hands the others to
//     package healing. lease_contract.go is what both ask of gossip/lease.
//
// It speaks no SQL, opens no socket and touches no file; the small interfaces
// it declares are satisfied by watchdog/replica, gossip, gossip/lease and
// healing, which only the composition root brings together.
package watchdog
