package policy

import (
	"cmp"
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// hasErrant reports whether the local node has errant transactions, even ones that change no data.
func (f *Facts) hasErrant() bool { return f.Errant.Problem != "" || f.ErrantTransactions.GTIDs != "" }

// describeErrant returns the errant GTIDs, with their contents if known, or "" if there are none.
func (f *Facts) describeErrant() string {
	txns := f.ErrantTransactions
	contentsKnown := txns.GTIDs != "" && txns.Err == ""
	onlyDiscardable := f.Errant.Problem == "" && txns.Discardable()
	if contentsKnown && (f.Errant.Problem == txns.GTIDs || onlyDiscardable) {
		return txns.Describe()
	}
	return f.Errant.Problem
}

// checkErrant requires that the local node has no errant transactions that a rebuild would lose. They are allowed if
// they change no data, if they will be archived, or if an operator has discarded them.
func (e *evaluator) checkErrant() {
	const id = "errant"
	facts := e.in.Facts
	errant := facts.describeErrant()
	if facts.PredatesRestore {
		e.pass(id, "not compared: a restore has replaced this data")
		return
	}
	if e.in.State.MainCondition().ID == state.DiscardedHistory && facts.Errant.UnknownReason() == "" {
		e.pass(id, textOrNone(errant)+", discarded by an operator")
		return
	}

	aheadOfSource := e.in.State.Has(state.AheadOfSource) && facts.Errant.Problem != ""
	if aheadOfSource && !e.in.Manual && !state.AllWrittenBy(facts.Errant.Problem, facts.Self.ServerUUID) {
		guard := e.require(id, false, errant,
			e.node()+" has replicated transactions that its source lacks, so the source may have lost them: "+errant)
		guard.Hint = fmt.Sprintf("run `resilver rejoin` on %[1]s to archive them and replicate from %[2]s without them, or promote %[1]s", e.node(), e.localRole.Primary)
		if facts.Archive.Problem != "" {
			guard.Hint = e.notArchivableHint()
		}
		return
	}

	archives := e.in.Policy.ArchivesErrant() || facts.ErrantTransactions.Unacknowledged && e.in.Kind != state.KindRollback
	if !archives || facts.Errant.UnknownReason() != "" || facts.Errant.Problem == "" {
		e.checkNoErrantData()
		return
	}

	const want = "no errant transactions, or all can be archived"
	if why := facts.Archive.UnknownReason(); why != "" {
		guard := e.unknown(id, fmt.Sprintf("cannot tell whether %s can be archived: %s", errant, why))
		guard.Want = want
		guard.Hint = retryHint(e.node()) + "; if the logs are damaged, " + replaceDatadirHint(e.node())
		return
	}

	guard := e.require(id, facts.Archive.Problem == "", errant+", to be archived",
		fmt.Sprintf("%s cannot be archived: %s", errant, facts.Archive.Problem))
	guard.Want = want
	if guard.Verdict != model.Pass {
		guard.Hint = e.notArchivableHint()
	}
}

// notArchivableHint returns the advice for a node whose errant transactions cannot be archived. It does not suggest
// `resilver rejoin`, which would be refused.
func (e *evaluator) notArchivableHint() string {
	facts := e.in.Facts
	hint := replaceDatadirHint(e.node())
	if facts.Self.Flavor == "mariadb" && e.in.State.Has(state.AheadOfSource) {
		hint = "if gtid_slave_pos on " + e.node() + " was set by mistake, set it back and restart replication; otherwise " + hint
	}
	return cmp.Or(facts.ErrantTransactions.Hint, hint)
}

// retryHint returns the advice for a node whose errant transactions could not be examined: fix the error and check
// again. No value of the configuration key policy.errant helps in that case.
func retryHint(node string) string {
	return "fix that error, then check again with `resilver plan` on " + node
}

// replaceDatadirHint returns the advice to move the datadir aside, initialise an empty server and clone into that. It
// is for errant transactions that cannot be archived. The old datadir then has the only copy of them.
func replaceDatadirHint(node string) string {
	return "stop mysqld on " + node + ", move its datadir and binary logs aside and keep them, initialise an empty server, " +
		"and run `resilver install` and `resilver rebuild --provision`; see docs/errant.md"
}

// checkNoErrantData requires that the local node has no errant transactions that change data. It is used if such
// transactions will not be archived.
func (e *evaluator) checkNoErrantData() {
	facts := e.in.Facts
	guard := e.fromResult("errant", facts.Errant)
	if guard.Verdict == model.Unknown {
		guard.Hint = retryHint(e.node())
		return
	}
	if facts.ErrantTransactions.GTIDs == "" {
		return
	}

	if guard.Verdict == model.Pass {
		guard.Value = facts.describeErrant()
		return
	}

	guard.Reason = e.node() + " has errant transactions: " + facts.describeErrant()
	switch {
	case facts.ErrantTransactions.Err != "":
		guard.Reason += "; their contents are unknown, so resilver assumes that they change data: " + facts.ErrantTransactions.Err
		if facts.Archive.Problem != "" {
			guard.Hint = e.notArchivableHint()
		} else if facts.Archive.Err != "" { // archiving them would meet the same error
			guard.Hint = retryHint(e.node())
		}
	case facts.ErrantTransactions.BlockReason != "" && facts.ErrantTransactions.Harmless:
		// The block reason matters only for harmless transactions. Data changes are refused anyway.
		guard.Reason += "; " + facts.ErrantTransactions.BlockReason
		guard.Hint = cmp.Or(facts.ErrantTransactions.Hint, guard.Hint)
	case e.in.Rejoin:
		guard.Hint = RejoinHint(e.node(), e.localRole.Primary)
	case e.in.Kind == state.KindRollback:
		guard.Hint = "replay them on the primary with their original GTIDs (MySQL), or run `resilver rebuild` on " + e.node() + "; see docs/errant.md"
	}
}

// RejoinHint returns the hint for a node that cannot rejoin because of errant transactions.
func RejoinHint(node, primary string) string {
	return fmt.Sprintf("run `resilver rejoin` on %s to archive them for replay, remove them and replicate from %s, which may need a rebuild; `policy.errant: archive` does this automatically", node, primary)
}
