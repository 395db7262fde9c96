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
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// cachedErrantTrace is what was found in this node's own logs of a set that only it has:
// reading large logs takes long, and a rebuild that other guards refuse asks
// again and again.
type cachedErrantTrace struct {
	set        string
	serverUUID string // its server_uuid
	newestLog  string // the newest one then: logs that were begun again hold others
	at         time.Time
	took       time.Duration
	effect     binlog.Effect
	span       state.WriteSpan
	err        error                // why not all of set was found
	undo       policy.CheckResult   // why the logs do not take it back; asked of a node that is to follow the primary
	tables     []mysql.ChangedTable // whose rows that would change
}

// What was found stands for a minute, and for long enough that most of the time
// nothing is read; what could not be found out, as without the engine's tool, is
// tried again sooner. The rebuild itself looks again.
const (
	traceCacheTTL       = time.Minute
	failedTraceCacheTTL = 10 * time.Second
	traceCostFactor     = 20
)

func (t cachedErrantTrace) isFresh() bool {
	least := traceCacheTTL
	var never *archive.NotArchivableError
	if t.err != nil && !errors.As(t.err, &never) {
		least = failedTraceCacheTTL
	}
	return time.Since(t.at) < max(least, traceCostFactor*t.took)
}

// analyzeErrant looks into what only this node has. Without data it is no obstacle;
// else it is asked whether it can be archived, where that is the policy.
func (g *factCollector) analyzeErrant() {
	set := g.facts.Errant.Problem
	if g.facts.Errant.UnknownReason() != "" || set == "" || g.provision { // an empty server has nothing to look into
		return
	}
	t := g.traceErrant(set)
	if t.err != nil && g.isKnownDataless(set) {
		t.err, t.effect = nil, binlog.Effect{Dataless: true, Descriptions: []string{"maintenance statements, checked earlier"}}
	}
	if g.facts.Rejoin.Undo = t.undo; t.undo == policy.CheckResultOf("", nil) { // what the server says may change any time
		g.facts.Rejoin.Undo = checkDespiteTimeouts(func() (string, error) { return g.checker.Server.UndoBlocker(g.ctx, t.tables) })
	}
	s := model.ErrantTransactions{GTIDs: set, Changes: t.effect.Descriptions, Harmless: t.err == nil && t.effect.Dataless}
	if t.err == nil && t.set == set && g.checker.NeverAcknowledged != nil { // a cached trace may cover only part of the set
		s.Unacknowledged = g.checker.NeverAcknowledged(t.span, g.facts.Self)
	}
	again := archive.CheckGTIDReuse(set, g.facts.Primary.Observation.Executed, g.facts.Self)
	switch {
	case t.err != nil:
		s.Err = t.err.Error()
	case again != nil:
		s.BlockReason, s.Hint = again.Error(), g.advanceSequenceHint(set)
	case s.Harmless:
		s.BlockReason, s.Hint = g.checkMySQLGTIDReuse(set)
	}
	if g.facts.ErrantTransactions = s; s.Discardable() {
		g.facts.Errant.Problem = ""
		return
	}
	if !g.mayArchive && !s.Unacknowledged && t.err == nil { // an error also decides what to advise
		return
	}
	err := t.err
	if err == nil {
		err = again
	}
	if err == nil {
		err = archive.CheckFullyLogged(t.effect)
	}
	var never *archive.NotArchivableError
	if errors.As(err, &never) {
		g.facts.Archive = policy.CheckResultOf(never.Reason, nil)
	} else {
		g.facts.Archive = policy.CheckResultOf("", err)
	}
}

// advanceSequenceHint is how the primary of MariaDB comes to have numbered as far as set; empty where
// that is not known.
func (g *factCollector) advanceSequenceHint(set string) string {
	primary := g.facts.Primary.Observation
	again, err := mysql.ReusableGTIDs(set, primary.Executed, g.facts.Self)
	if err != nil {
		return ""
	}
	way, _ := mysql.AdvanceSequenceHint(again, primary) // both sets were just read
	if primary.SemiSync.TooFewReplicas() {
		way = "the primary cannot commit, so first unblock it as the top of `resilver status` says; then: " + way
	}
	return way
}

// checkMySQLGTIDReuse is why the numbers of harmless transactions of MySQL are an obstacle, and
// what ends that: only a rebuild that never wipes gives the server another server_uuid.
func (g *factCollector) checkMySQLGTIDReuse(set string) (why, way string) {
	if g.facts.Self.Flavor == "mariadb" || !g.rollback && !g.wipeFirst {
		return "", ""
	}
	again, err := mysql.ReusableGTIDs(set, "", g.facts.Self)
	if err != nil {
		return err.Error(), ""
	}
	if again == "" {
		return "", ""
	}
	return "the rebuilt server would reuse these GTIDs",
		"commit an empty transaction for each of these GTIDs on the primary: `SET gtid_next='GTID'; BEGIN; COMMIT; SET gtid_next='AUTOMATIC'`"
}

// traceErrant finds out what the transactions of set do, as far as that is not known
// from before.
func (g *factCollector) traceErrant(set string) cachedErrantTrace {
	now := cachedErrantTrace{set: set, serverUUID: g.facts.Self.ServerUUID, at: time.Now()}
	paths, err := g.readPathVariables()
	logs := binlog.LogsOf(g.facts.Self.Datadir, paths, "log_bin", false)
	if err == nil && g.facts.Self.LogBin {
		now.newestLog, err = logs.Newest()
	}
	if err != nil {
		now.err = err
		return now
	}
	g.checker.mu.Lock()
	was := g.checker.errantTrace
	g.checker.mu.Unlock()
	kept := ""
	if was.serverUUID == now.serverUUID && was.isFresh() && (!g.rejoin || was.undo.Checked || was.err != nil) && (was.newestLog == now.newestLog || logs.ContinuesFrom(was.newestLog)) {
		gone, err := gtidset.Subtract(was.set, set)
		switch {
		case was.set == set, err == nil && gone == "" && was.err == nil && !was.effect.Dataless:
			return was
		case err == nil && gone == "" && was.err == nil && !g.rejoin: // only what came since is looked for
			kept, now.at = was.set, was.at
		}
	}
	began := time.Now()
	now.err = g.readErrantFromLogs(paths, set, kept, &now)
	if now.took = time.Since(began); kept == "" {
		now.at = time.Now()
	} else if now.took += was.took; now.effect.Dataless {
		now.effect.Descriptions = slices.Concat(was.effect.Descriptions, now.effect.Descriptions)
	}
	g.checker.mu.Lock()
	g.checker.errantTrace = now
	g.checker.mu.Unlock()
	return now
}

// readErrantFromLogs reads the logs for what of set is not kept.
func (g *factCollector) readErrantFromLogs(paths map[string]string, set, kept string, now *cachedErrantTrace) error {
	ctx, cancel := context.WithTimeoutCause(g.ctx, mysqld.LogsTimeout, fmt.Errorf("timed out after %s", mysqld.LogsTimeout))
	defer cancel()
	last, err := g.checker.LastSeen()
	if err == nil && (last.ReadAt.IsZero() || last.Observation.ServerUUID != g.facts.Self.ServerUUID) {
		err = errors.New("mysqld's command line and paths have not been read yet")
	}
	if err == nil && kept != "" {
		set, err = gtidset.Subtract(set, kept)
	}
	if err != nil {
		return err
	}
	t := archive.Finder{Datadir: g.facts.Self.Datadir, Paths: paths,
		Self: g.facts.Self, Primary: g.facts.Primary.Observation, PrimaryAtDetection: g.checker.PrimaryAtDetection(g.facts.Primary.Observation),
		Objects: g.checker.Server.Objects, PrimaryContents: g.facts.Primary.Contents,
		PrimaryObjects: func(ctx context.Context) ([]string, error) { return g.checker.Peers.Objects(ctx, g.role.Primary) }}
	found, err := t.Find(ctx, set, kept)
	if err != nil {
		return err
	}
	if now.span, err = found.Span(ctx); err != nil { // policy.errant then decides
		g.checker.Logger.Debug("cannot read when the errant transactions were written", "error", err)
	}
	if now.effect, err = found.Effects(ctx); err == nil && g.rejoin {
		now.checkUndo(ctx, found)
	}
	return err
}
