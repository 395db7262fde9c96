// Package healing is the healer as the rest of resilver sees it: it begins,
// cancels and resumes a rebuild, shows how far it is, and keeps the quarantine
// within its bounds. There is never more than one rebuild of this node.
//
// Why a rebuild is due is watchdog's judgement, whether this node may is the
// lease's, and what is done is package healing/rebuild.
//
// The way of one heal:
//
//  1. The watchdog's loop has the facts for its guards gathered
//     (healing/rebuild/preflight/checker.go), decides, and calls Healer.Begin in healer.go.
//  2. Begin takes the lease (healing/rebuild/rebuild.go) and starts the run.
//  3. healing/rebuild/jobs.go has a copy made and put in place; that package's
//     comment names the file of each step. A copy that cannot be placed now stays on
//     disk, and the loop comes back to it through pendingcopy.go.
//  4. healing/rebuild/finalize.go releases the lease with the record. That completes the
//     entry in the cluster's history, which the grant has begun (gossip/consensus/grant.go).
//  5. The old datadir stays in quarantine until housekeep.go removes it, or, where
//     it is the newest, prunenewest.go.
//
// After a crash Healer.Resume goes on by package healing/rebuild/journal. The other
// packages below this one are what the steps work with; docs/architecture.md has a
// line for each.
package healing
