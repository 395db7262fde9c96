package policy

import (
	"cmp"
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// describeErrant are the transactions that only this node has, with what they do where
// that is known; empty for none.
func (f *Facts) describeErrant() string {
	if s := f.ErrantTransactions; s.GTIDs != "" && s.Err == "" && (f.Errant.Problem == s.GTIDs || f.Errant.Problem == "" && s.Discardable()) {
		return s.Describe()
	}
	return f.Errant.Problem
}

// checkNoErrantData: guard errant where nothing is archived. Transactions without data
// are no obstacle.
func (g *evaluator) checkNoErrantData() {
	f := g.in.Facts
	guard := g.fromResult("errant", f.Errant)
	if guard.Verdict == model.Unknown || f.ErrantTransactions.GTIDs == "" {
		return
	}
	if guard.Verdict == model.Pass {
		guard.Value = f.describeErrant()
		return
	}
	guard.Reason = g.node() + " has errant transactions: " + f.describeErrant()
	switch {
	case f.ErrantTransactions.Err != "":
		guard.Reason += "; their contents are unknown, so resilver assumes that they change data: " + f.ErrantTransactions.Err
	case f.ErrantTransactions.BlockReason != "" && f.ErrantTransactions.Harmless: // data would be refused all the same
		guard.Reason += "; " + f.ErrantTransactions.BlockReason
		guard.Hint = cmp.Or(f.ErrantTransactions.Hint, guard.Hint)
	case g.in.Rejoin:
		guard.Hint = RejoinHint(g.node(), g.localRole.Primary)
	case g.in.Rollback:
		guard.Hint = "replay them on the primary with their original GTIDs (MySQL), or run `resilver rebuild` on " + g.node() + "; see docs/errant.md"
	}
}

// fixableByRebuild says that a copy cures the fault. An applier that stands behind a
// transaction of this server's own is cured by one only where such transactions
// were found, so that guard errant judges them; else more is wrong than is known.
func (g *evaluator) fixableByRebuild() bool {
	s, f := g.in.State, g.in.Facts
	if g.in.Rejoin {
		return true
	}
	if s.Fault().ID != state.StoppedByErrant || f == nil || f.Errant.UnknownReason() != "" {
		return s.Escalation.Remedy == state.RemedyRebuild
	}
	return f.describeErrant() != ""
}

const reasonNoErrantFound = "the SQL thread stopped on a conflict with a local transaction, but resilver found no errant transactions"

// RejoinHint is the advice for a node that errant transactions keep from rejoining.
func RejoinHint(node, primary string) string {
	return fmt.Sprintf("run `resilver rejoin` on %s to archive them for replay, roll them back and replicate from %s; `policy.errant: archive` does this automatically", node, primary)
}
