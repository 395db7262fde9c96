package preflight

import (
	"context"
	"errors"
	"fmt"

	"resilver/healing/rows/archive"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// checkRejoin records whether this node can start replicating from the primary without a clone. It cannot if the
// primary has purged transactions that this node needs, or if a crash may have left this node with data that
// replication would not correct.
func (c *factCollector) checkRejoin() {
	if !c.facts.Self.Reachable || c.facts.Primary == nil || c.facts.Errant.UnknownReason() != "" {
		return
	}
	if err := c.checkUnrecordedErrant(); err != nil {
		c.facts.Rejoin.Purged = policy.CheckResultOf("", err)
		return
	}

	c.facts.Rejoin.Purged = policy.CheckResultOf(c.neededButPurged())
	c.facts.Rejoin.Crash = checkWithRetries(func() (string, error) {
		return c.checkCrashRisk(c.facts.ErrantTransactions.GTIDs)
	})
	if c.facts.Rejoin.Crash.Problem != "" || len(c.facts.Self.Sources) > 0 {
		return
	}

	// With the roles swapped, ErrantGTIDs returns what the primary has and this node lacks.
	missing, err := state.ErrantGTIDs(c.facts.Primary.Observation.Executed, 0, c.facts.Self)
	problem := state.WhyCannotCatchUp(missing, c.facts.Self)
	if problem != "" || err != nil {
		c.facts.Rejoin.Crash = policy.CheckResultOf(problem, err)
	}
}

// checkWithRetries calls check and returns its result. It tries up to three times if the check's query times out. An
// inconclusive result would force the node to be rebuilt from a full clone.
func checkWithRetries(check func() (problem string, err error)) policy.CheckResult {
	const attempts = 3
	for attempt := 1; ; attempt++ {
		problem, err := check()
		if attempt == attempts || !errors.Is(err, mysql.ErrStatementTimeout) {
			return policy.CheckResultOf(problem, err)
		}
	}
}

// checkCrashRisk returns why a crash may have left the tables inconsistent with the executed GTID set, or "". Only a
// crash after the server's last non-errant transaction counts.
func (c *factCollector) checkCrashRisk(errantSet string) (problem string, err error) {
	if !c.facts.Self.LogBin {
		return "binary logging is off, so resilver cannot tell whether mysqld crashed", nil
	}
	paths, err := c.readPathVariables()
	if err != nil {
		return "", err
	}
	primary := c.checker.PrimaryAtDetection(c.facts.Primary.Observation)
	isErrant, err := binlog.SetMatcher(c.facts.Self.Flavor, errantSet, primary.Executed)
	if err != nil {
		return "", err
	}

	logs := binlog.LogsOf(c.facts.Self.Datadir, paths, "log_bin", false).Through(c.checker.Server)
	restartedAt, err := logs.RestartAfterCrash(c.ctx, isErrant, c.checker.Server.BinlogClosedCleanly)
	readErr, logsEncrypted := err, errors.Is(err, rowlog.ErrEncrypted)
	if (err != nil && !logsEncrypted) || restartedAt.IsZero() {
		return "", err
	}

	lastSeen, err := c.checker.LastSeen()
	problem = lastSeen.CrashRisk(restartedAt)
	if err == nil && logsEncrypted && problem != "" {
		return "", fmt.Errorf("%s; resilver cannot tell whether that crash was before the node last served as primary: %w", problem, readErr)
	}
	return problem, err
}

// checkUndo records in t whether the logs suffice to roll the errant transactions back, and which tables and how many
// rows that would change.
func (t *cachedErrantTrace) checkUndo(ctx context.Context, transactions *archive.ErrantTransactions) {
	undo, err := transactions.PlanUndo(ctx)
	if notArchivable, ok := errors.AsType[*archive.NotArchivableError](err); ok {
		t.undo = policy.CheckResultOf(notArchivable.Reason, nil)
		return
	}
	t.undo = policy.CheckResultOf("", err)
	if err != nil {
		return
	}

	t.tables = undo.Tables
	if len(undo.Tables) > 0 {
		t.effect.Descriptions = undo.Rows()
	}
}

// checkUnlogged records in c.facts.Unlogged the transactions that this node needs, but that are not in the primary's
// binary logs. The primary has purged them or never logged them, so replication cannot deliver them. Transactions that
// are already in this node's relay logs do not count.
func (c *factCollector) checkUnlogged() {
	source := c.facts.Self.Source()
	if !c.facts.Self.Reachable || source == nil || c.facts.Primary == nil || !c.facts.Primary.Observation.Reachable {
		return
	}

	missing, err := c.neededButPurged()
	if err == nil && missing != "" {
		missing, err = gtidset.Subtract(missing, source.Retrieved)
	}
	c.facts.Unlogged = policy.CheckResultOf(missing, err)
}
