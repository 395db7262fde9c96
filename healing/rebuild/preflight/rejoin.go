package preflight

import (
	"context"
	"errors"
	"fmt"

	"resilver/healing/rows/archive"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// checkRejoin: whether a node that is to follow the primary simply can.
func (g *factCollector) checkRejoin() {
	if !g.facts.Self.Reachable || g.facts.Primary == nil || g.facts.Errant.UnknownReason() != "" {
		return
	}
	if err := g.checkUnrecordedErrant(); err != nil {
		g.facts.Rejoin.Purged = policy.CheckResultOf("", err)
		return
	}
	g.facts.Rejoin.Purged = policy.CheckResultOf(g.purgedWithData())
	g.facts.Rejoin.Crash = checkDespiteTimeouts(func() (string, error) { return g.checkCrashRisk(g.facts.ErrantTransactions.GTIDs) })
	if g.facts.Rejoin.Crash.Problem != "" || len(g.facts.Self.Sources) > 0 {
		return
	}

	lacks, err := state.ErrantGTIDs(g.facts.Primary.Observation.Executed, 0, g.facts.Self)
	if why := state.WhyCannotCatchUp(lacks, g.facts.Self); why != "" || err != nil {
		g.facts.Rejoin.Crash = policy.CheckResultOf(why, err)
	}
}

// checkDespiteTimeouts repeats a check whose query has timed out, because an inconclusive result costs a full clone.
func checkDespiteTimeouts(check func() (problem string, err error)) policy.CheckResult {
	const attempts = 3
	for attempt := 1; ; attempt++ {
		problem, err := check()
		if attempt == attempts || !errors.Is(err, mysql.ErrStatementTimeout) {
			return policy.CheckResultOf(problem, err)
		}
	}
}

// checkCrashRisk says why the tables may not be what the server has executed: what it has written
// itself since is named own.
func (g *factCollector) checkCrashRisk(own string) (string, error) {
	if !g.facts.Self.LogBin {
		return "binary logging is off, so resilver cannot tell whether mysqld crashed", nil
	}
	paths, err := g.readPathVariables()
	if err != nil {
		return "", err
	}
	mine, err := binlog.SetMatcher(g.facts.Self.Flavor, own, g.checker.PrimaryAtDetection(g.facts.Primary.Observation).Executed)
	if err != nil {
		return "", err
	}
	again, err := binlog.LogsOf(g.facts.Self.Datadir, paths, "log_bin", false).Crashed(g.ctx, mine, g.checker.Server.BinlogClosedCleanly)
	unsure := errors.Is(err, rowlog.ErrEncrypted)
	if err != nil && !unsure || again.IsZero() {
		return "", err
	}
	last, err := g.checker.LastSeen()
	why := last.CrashRisk(again)
	if err == nil && unsure && why != "" {
		return "", fmt.Errorf("the binary logs are encrypted, so resilver cannot tell whether the crash was before the node last served as primary: %s", why)
	}
	return why, err
}

// checkUndo notes why the logs do not take back what only this node has, or which rows that
// would change.
func (t *cachedErrantTrace) checkUndo(ctx context.Context, found *archive.ErrantTransactions) {
	undo, err := found.Undo(ctx)
	if never, is := errors.AsType[*archive.NotArchivableError](err); is {
		t.undo = policy.CheckResultOf(never.Reason, nil)
		return
	}
	if t.undo = policy.CheckResultOf("", err); err != nil {
		return
	}
	if t.tables = undo.Tables(); len(undo.Changes) > 0 {
		t.effect.Descriptions = undo.Rows()
	}
}
