package policy

import (
	"cmp"
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// errant are the transactions that only this node has, with what they do where
// that is known; empty for none.
func (f *Facts) errant() string {
	if s := f.Strays; s.GTIDs != "" && s.Err == "" && (f.Errant.Text == s.GTIDs || f.Errant.Text == "" && s.Spared()) {
		return s.Describe()
	}
	return f.Errant.Text
}

// onlyHere: guard errant where nothing is archived. Transactions without data
// are no obstacle.
func (g *guards) onlyHere() {
	f := g.in.Facts
	guard := g.answer("errant", f.Errant)
	if guard.Verdict == model.Unknown || f.Strays.GTIDs == "" {
		return
	}
	if guard.Verdict == model.Pass {
		guard.Value = f.errant()
		return
	}
	guard.Reason = g.node() + " has errant transactions: " + f.errant()
	switch {
	case f.Strays.Err != "":
		guard.Reason += "; their contents are unknown, so resilver assumes that they change data: " + f.Strays.Err
	case f.Strays.Waits != "" && f.Strays.Harmless: // data would be refused all the same
		guard.Reason += "; " + f.Strays.Waits
		guard.Cure = cmp.Or(f.Strays.WayOut, guard.Cure)
	case g.in.Rejoin:
		guard.Cure = RejoinHint(g.node(), g.ownRole.Primary)
	case g.in.Rollback:
		guard.Cure = "replay them on the primary with their original GTIDs (MySQL), or run `resilver rebuild` on " + g.node() + "; see docs/errant.md"
	}
}

// curable says that a copy cures the fault. An applier that stands behind a
// transaction of this server's own is cured by one only where such transactions
// were found, so that guard errant judges them; else more is wrong than is known.
func (g *guards) curable() bool {
	s, f := g.in.State, g.in.Facts
	if g.in.Rejoin {
		return true
	}
	if s.Fault().ID != state.Errant || f == nil || f.Errant.Open() != "" {
		return s.Turn.Rung == state.RungRebuild
	}
	return f.errant() != ""
}

const noneErrant = "the SQL thread stopped on a conflict with a local transaction, but resilver found no errant transactions"

// RejoinHint is the advice for a node that errant transactions keep from rejoining.
func RejoinHint(node, primary string) string {
	return fmt.Sprintf("run `resilver rejoin` on %s to archive them for replay, roll them back and replicate from %s; `policy.errant: archive` does this automatically", node, primary)
}
