// Package watchdog holds the words of resilver and its judgement: what was
// observed of one replica, what that means (Diagnose), and what is to be done
// about it (Decide). Both are pure: values in, value out, no I/O and no clock
// but the now they are given. The loop that feeds them is here too.
//
// Where to look:
//   - diagnose_verdict.go: what one look means; diagnose.go: what it means after those
//     before. errortable.go, errors_*.go: each error of replication, by its number;
//     reasontable.go: what a reason comes to, and its cures.
//   - role.go, primary.go: who the primary is, by reports and by the group's record.
//   - decide.go: what is done, by the guards of guardtable.go, which guards.go and
//     guards_*.go judge. What only servers and disks can tell is a field of Facts, filled
//     by healing/survey.
//   - ladder.go: which cure has its turn; cures.go: which there are, and what became of those
//     that were tried. loop_cure.go tries those without a copy, by healing/threads.
//   - repair_decide.go: whether single rows are repaired before any copy, which healing/rebuild
//     does, like all that needs the lease.
//   - between.go: what a server is between two roles, and what is done about it.
//     oldprimary_close.go closes an old primary that came back and accepts writes; rejoin.go is
//     about a server that is to follow the present one, rejoin_follow.go has it do so, by
//     healing/threads.
//   - loop.go: the loop that goes through all of this; loop_rebuild.go: how it begins a rebuild.
//   - health.go: what a node is good for whose data are in doubt; serving.go: what load
//     balancers are told.
//
// It speaks no SQL, opens no socket and touches no file; the small interfaces
// it declares are satisfied by watchdog/replica, gossip, gossip/lease and
// healing, which only the composition root brings together.
package watchdog
