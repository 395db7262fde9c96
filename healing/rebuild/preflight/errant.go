package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/rows/archive"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// cachedErrantTrace is the result of reading a set of errant transactions from the local binary and relay logs. It is
// cached because reading large logs is slow, and a rebuild that other safety checks block is planned again and again.
type cachedErrantTrace struct {
	set        string
	serverUUID string
	newestLog  string // the newest binary log at the time, which reveals a later reset of the logs
	at         time.Time
	took       time.Duration // how long the logs took to read
	effect     binlog.Effect
	span       state.WriteSpan
	err        error                // why some of the set was not found
	undo       policy.CheckResult   // why the transactions cannot be rolled back; checked only for a rejoin
	tables     []mysql.ChangedTable // the tables that such a rollback would change
}

// These limit the age of a cachedErrantTrace. The rebuild itself reads the logs again.
const (
	traceCacheTTL = time.Minute
	// failedTraceCacheTTL applies if the trace was inconclusive, for example because a tool is missing.
	failedTraceCacheTTL = 10 * time.Second
	// traceCostFactor keeps a slow trace for this many times its duration, so that little time goes to reading logs.
	traceCostFactor = 20
)

// isFresh reports whether this result of reading the logs is recent enough to be reused. It expires sooner after an
// error that a retry may fix, and later if the logs were slow to read.
func (t cachedErrantTrace) isFresh() bool {
	ttl := traceCacheTTL
	_, isPermanent := errors.AsType[*archive.NotArchivableError](t.err)
	if t.err != nil && !isPermanent {
		ttl = failedTraceCacheTTL
	}
	return time.Since(t.at) < max(ttl, traceCostFactor*t.took)
}

// analyzeErrant reads what this node's errant transactions do, and records in c.facts whether they can be discarded,
// rolled back or archived. It takes their GTID set from c.facts.Errant.Problem. It clears that field if they change no
// data and can be discarded, so that they do not block a rebuild.
func (c *factCollector) analyzeErrant() {
	set := c.facts.Errant.Problem
	if c.facts.Errant.UnknownReason() != "" || set == "" || c.provision { // c.provision is for a new, empty server
		return
	}

	trace := c.traceErrant(set)
	if trace.err != nil && c.isKnownDataless(set) {
		trace.err = nil
		trace.effect = binlog.Effect{Dataless: true, Descriptions: []string{"maintenance statements, checked earlier"}}
	}

	// Even if the logs suffice to roll the transactions back, something on the server may prevent that. Such an
	// obstacle can come and go, so the server is asked every time.
	c.facts.Rejoin.Undo = trace.undo
	if trace.undo == policy.CheckResultOf("", nil) {
		c.facts.Rejoin.Undo = checkWithRetries(func() (string, error) {
			return c.checker.Server.UndoBlocker(c.ctx, trace.tables)
		})
	}

	errant := model.ErrantTransactions{
		GTIDs:    set,
		Changes:  trace.effect.Descriptions,
		Harmless: trace.err == nil && trace.effect.Dataless,
	}
	coversWholeSet := trace.err == nil && trace.set == set // a cached trace may cover only a part
	if coversWholeSet && c.checker.NeverAcknowledged != nil {
		errant.Unacknowledged = c.checker.NeverAcknowledged(trace.span, c.facts.Self)
	}

	reuseErr := archive.CheckGTIDReuse(set, c.facts.Primary.Observation.Executed, c.facts.Self)
	switch {
	case trace.err != nil:
		errant.Err = trace.err.Error()
	case reuseErr != nil:
		errant.BlockReason = reuseErr.Error()
		errant.Hint = c.advanceSequenceHint(set)
	case errant.Harmless:
		errant.BlockReason, errant.Hint = c.checkMySQLGTIDReuse(set)
	}
	c.facts.ErrantTransactions = errant

	switch {
	case errant.Discardable():
		c.facts.Errant.Problem = ""
	case c.mayArchive || errant.Unacknowledged || trace.err != nil: // after an error, the advice to the operator depends on c.facts.Archive
		c.facts.Archive = checkArchivable(trace, reuseErr)
	}
}

// checkArchivable returns a check result that says whether this node's errant transactions can be archived. The
// parameter trace has what was read about them from the logs. reuseErr is the result of [archive.CheckGTIDReuse]. A
// permanent obstacle becomes the result's Problem, and any other error makes the result inconclusive.
func checkArchivable(trace cachedErrantTrace, reuseErr error) policy.CheckResult {
	var err error
	switch {
	case trace.err != nil:
		err = trace.err
	case reuseErr != nil:
		err = reuseErr
	default:
		err = archive.CheckFullyLogged(trace.effect)
	}

	if notArchivable, ok := errors.AsType[*archive.NotArchivableError](err); ok {
		return policy.CheckResultOf(notArchivable.Reason, nil)
	}
	return policy.CheckResultOf("", err)
}

// advanceSequenceHint returns advice for the operator on how to advance a MariaDB primary's sequence numbers past
// errantGTIDs, so that those GTIDs are not assigned again. It returns "" if it cannot determine which GTIDs are at
// risk.
func (c *factCollector) advanceSequenceHint(errantGTIDs string) string {
	primary := c.facts.Primary.Observation
	reusable, err := mysql.ReusableGTIDs(errantGTIDs, primary.Executed, c.facts.Self)
	if err != nil {
		return ""
	}

	hint, _ := mysql.AdvanceSequenceHint(reusable, primary) // both sets have just been parsed without error
	if primary.SemiSync.TooFewReplicas() {
		hint = "the primary cannot commit, so first unblock it as the top of `resilver status` says; then: " + hint
	}
	return hint
}

// checkMySQLGTIDReuse returns a problem and its fix if a rebuilt MySQL server would assign discardedGTIDs to new
// transactions. These are errant GTIDs that change no data, so the rebuild discards them. Reuse can happen only with
// --wipe-first or a rollback to the old datadir, because other rebuilds change the server_uuid.
func (c *factCollector) checkMySQLGTIDReuse(discardedGTIDs string) (problem, hint string) {
	keepsServerUUID := c.rollback || c.wipeFirst
	if c.facts.Self.Flavor == "mariadb" || !keepsServerUUID {
		return "", ""
	}

	reusable, err := mysql.ReusableGTIDs(discardedGTIDs, "", c.facts.Self)
	if err != nil {
		return err.Error(), ""
	}
	if reusable == "" {
		return "", ""
	}
	return "the rebuilt server would reuse these GTIDs",
		"commit an empty transaction for each of these GTIDs on the primary: `SET gtid_next='GTID'; BEGIN; COMMIT; SET gtid_next='AUTOMATIC'`"
}

// traceErrant reads the transactions of errantGTIDs from the local logs, and returns and caches what they do. The cache
// saves work in three cases. A cached result for the same GTIDs is returned as it is. So is one for a subset that
// changes data. If a cached subset changes no data, only the other transactions are read, unless this node is to rejoin
// as a replica (c.rejoin).
func (c *factCollector) traceErrant(errantGTIDs string) cachedErrantTrace {
	trace := cachedErrantTrace{set: errantGTIDs, serverUUID: c.facts.Self.ServerUUID, at: time.Now()}
	paths, err := c.readPathVariables()
	logs := binlog.LogsOf(c.facts.Self.Datadir, paths, "log_bin", false)
	if err == nil && c.facts.Self.LogBin {
		trace.newestLog, err = logs.NewestUnique()
	}
	if err != nil {
		trace.err = err
		return trace
	}

	alreadyTraced := ""
	cached, isValid := c.cachedTrace(logs, trace.newestLog)
	if isValid {
		noLongerErrant, err := gtidset.Subtract(cached.set, errantGTIDs)
		coversPart := err == nil && noLongerErrant == "" && cached.err == nil
		switch {
		case cached.set == errantGTIDs:
			return cached
		case coversPart && !cached.effect.Dataless: // the larger set changes data too
			return cached
		case coversPart && !c.rejoin: // only the new transactions have to be read
			alreadyTraced = cached.set
			trace.at = cached.at
		}
	}

	began := time.Now()
	trace.err = c.readErrantFromLogs(paths, errantGTIDs, alreadyTraced, &trace)
	trace.took = time.Since(began)
	if alreadyTraced == "" {
		trace.at = time.Now()
	} else {
		trace.took += cached.took
		if trace.effect.Dataless {
			trace.effect.Descriptions = slices.Concat(cached.effect.Descriptions, trace.effect.Descriptions)
		}
	}

	c.checker.mu.Lock()
	c.checker.errantTrace = trace
	c.checker.mu.Unlock()
	return trace
}

// cachedTrace returns the cached analysis of this node's errant transactions, which were read from its logs, and
// whether that analysis is still valid. It is valid if it is recent, comes from the same server, and the binary logs
// have not been reset since. If this node is to rejoin as a replica, the analysis must also say whether the
// transactions can be rolled back.
func (c *factCollector) cachedTrace(logs binlog.Logs, newestLog string) (cached cachedErrantTrace, isValid bool) {
	c.checker.mu.Lock()
	cached = c.checker.errantTrace
	c.checker.mu.Unlock()

	lacksUndoCheck := c.rejoin && !cached.undo.Checked && cached.err == nil
	if cached.serverUUID != c.facts.Self.ServerUUID || !cached.isFresh() || lacksUndoCheck {
		return cached, false
	}
	return cached, cached.newestLog == newestLog || logs.ContinuesFrom(cached.newestLog)
}

// readErrantFromLogs finds the transactions of errantGTIDs in the binary and relay logs, and skips those in
// alreadyTraced. It stores in trace what the transactions change and when they were written.
func (c *factCollector) readErrantFromLogs(paths map[string]string, errantGTIDs, alreadyTraced string, trace *cachedErrantTrace) error {
	ctx, cancel := context.WithTimeoutCause(c.ctx, mysqld.ReadLogsTimeout, fmt.Errorf("timed out after %s", mysqld.ReadLogsTimeout))
	defer cancel()

	lastSeen, err := c.checker.LastSeen()
	if err != nil {
		return err
	}
	if lastSeen.ReadAt.IsZero() || lastSeen.Observation.ServerUUID != c.facts.Self.ServerUUID {
		return errors.New("mysqld's command line and paths have not been read yet")
	}
	if alreadyTraced != "" {
		errantGTIDs, err = gtidset.Subtract(errantGTIDs, alreadyTraced)
		if err != nil {
			return err
		}
	}

	finder := archive.Finder{
		Datadir:            c.facts.Self.Datadir,
		Paths:              paths,
		Self:               c.facts.Self,
		Primary:            c.facts.Primary.Observation,
		PrimaryAtDetection: c.checker.PrimaryAtDetection(c.facts.Primary.Observation),
		Server:             c.checker.Server,
		Objects:            c.checker.Server.Objects,
		PrimaryContents:    c.facts.Primary.Contents,
		PrimaryObjects: func(ctx context.Context) ([]string, error) {
			return c.checker.Peers.Objects(ctx, c.role.Primary)
		},
	}
	transactions, err := finder.Find(ctx, errantGTIDs, alreadyTraced)
	if err != nil {
		return err
	}

	trace.span, err = transactions.Span(ctx)
	if err != nil {
		// The times serve to recognize commits that no client saw succeed. Without them, the transactions are handled
		// like any other errant ones, as the configuration key policy.errant says.
		c.checker.Logger.Debug("cannot read when the errant transactions were written", "error", err)
	}
	trace.effect, err = transactions.Effects(ctx)
	if err != nil {
		return err
	}
	if c.rejoin {
		trace.checkUndo(ctx, transactions)
	}
	return nil
}

// FindErrant returns the transactions that this replica has and its primary lacks, and what they do. lastResult is what
// the previous call returned. FindErrant returns lastResult again after an error. It also does so if the errant GTIDs
// are still the same, and were analyzed successfully then.
func (c *Checker) FindErrant(ctx context.Context, view state.View, lastResult model.ErrantTransactions) (model.ErrantTransactions, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*PeerTimeout+c.Policy().ErrantConfirm+mysqld.ReadLogsTimeout)
	defer cancel()

	collector := factCollector{
		checker: c,
		ctx:     ctx,
		view:    view,
		role:    state.RoleOf(view, view.Self, c.Policy().MaxReportAge),
	}
	if collector.role.Primary == "" { // this node has yet to rejoin as a replica
		collector.role = policy.LocalRoleOf(view, policy.RebuildRequest{Rejoin: true}, c.Policy())
		collector.rejoin = true
	}

	set, err := collector.findErrantGTIDs(lastResult.GTIDs)
	switch {
	case err != nil:
		return lastResult, err
	case set == "":
		return model.ErrantTransactions{}, nil
	case set == lastResult.GTIDs && lastResult.Err == "":
		return lastResult, nil
	}

	collector.facts.Errant = policy.CheckResultOf(set, nil)
	collector.analyzeErrant()
	return collector.facts.ErrantTransactions, nil
}

// findErrantGTIDs observes this node and the primary, and returns this node's errant GTIDs. On MariaDB they include
// those in the stored [ErrantRecord], which it updates. A set that differs from knownSet is confirmed by repeating the
// comparison.
func (c *factCollector) findErrantGTIDs(knownSet string) (string, error) {
	c.observed = c.checker.markData()
	c.facts.Self = c.checker.Server.Observe(c.ctx)
	if !c.facts.Self.Reachable {
		return "", errors.New(c.facts.Self.Err)
	}
	executedOrReceived, err := c.facts.Self.ExecutedAndReceived()
	if err != nil {
		return "", err
	}

	// The primary is read last, so that its GTID set is at least as recent as this node's.
	primary, err := FetchPeerState(c.ctx, c.checker.Peers, c.role.Primary)
	if err != nil {
		return "", err
	}
	c.facts.Primary = &primary

	check := &gtids.ErrantCheck{Set: executedOrReceived, ServerID: c.facts.Self.ServerID}
	c.runErrantChecks([]*gtids.ErrantCheck{check}, func(check *gtids.ErrantCheck) bool {
		return check.Err == nil && check.Errant != "" && check.Errant != knownSet
	})
	if check.Err != nil {
		return "", check.Err
	}

	if err := c.checker.clearErrantIfOnPrimary(c.ctx, primary); err != nil { // the recorded GTIDs then stay errant
		c.checker.Logger.Debug("cannot determine whether the primary now has this node's errant transactions", "error", err)
	}
	return c.mergeAndRecordErrant(check.Errant)
}

// isKnownDataless reports whether an earlier check has found that none of errantGTIDs changes data. That finding still
// holds when the binary logs can no longer be read.
func (c *factCollector) isKnownDataless(errantGTIDs string) bool {
	if c.checker.Dataless == nil {
		return false
	}
	known := c.checker.Dataless()
	unchecked, err := gtidset.Subtract(errantGTIDs, known.GTIDs)
	if err != nil || unchecked != "" {
		return false
	}

	// On MariaDB, the earlier check skipped the transactions up to known.Shared, because the primary had them then.
	// Its finding holds only if the current primary has them too.
	unchecked, err = gtidset.Subtract(known.Shared, c.checker.PrimaryAtDetection(c.facts.Primary.Observation).Executed)
	return err == nil && unchecked == ""
}

// neededButPurged returns the GTIDs that this node still needs, but that the primary has purged from its binary logs.
// On MySQL, GTIDs that are known to change no data are not needed, because this node commits empty transactions in
// their place.
func (c *factCollector) neededButPurged() (string, error) {
	primary := c.facts.Primary
	missing, err := primary.Observation.PurgedBeyond(c.facts.Self.Executed)
	if err != nil || missing == "" || primary.SkippableGTIDs() == "" {
		return missing, err
	}
	return gtidset.Subtract(missing, primary.SkippableGTIDs())
}
