package historyloss

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/state"
)

const (
	// compareInterval is how often GTID sets are compared while they only appear to grow.
	compareInterval = 5 * time.Second
	// queryInterval is how often the primary is queried if its GTID set is too long for gossip.
	queryInterval = 30 * time.Second
)

// comparison is the input of one comparison of the primary with its saved state.
type comparison struct {
	previous    primaryObservation
	current     primaryObservation
	binlogReset bool // the primary is the same server, but its binary log numbering has restarted

	local       state.Observation // this node's server
	localBinlog string            // its newest binary log
}

func (c comparison) sameServer() bool { return c.previous.ServerUUID == c.current.ServerUUID }

// newComparison pairs the primary's saved state with its current gossip report, and determines whether it is still the
// same server and whether its binary logs were reset.
func (d *Detector) newComparison(primary state.NodeView, local state.Observation, localBinlog string) comparison {
	c := comparison{
		previous: d.state.Primary,
		current: primaryObservation{
			Node:       primary.Node,
			ServerUUID: primary.ServerUUID,
			Executed:   primary.Executed,
			Binlog:     primary.Log,
		},
		local:       local,
		localBinlog: localBinlog,
	}
	if record := d.opts.Leases.State().Primary; record.Matches(primary) {
		c.current.PrimarySinceMillis = record.Since.UnixMilli()
	}

	// After a later promotion, treat the primary as a different server even if its UUID is unchanged.
	// Another node was the primary in between, unobserved, and this one may have been rebuilt meanwhile.
	if before, now := c.previous.PrimarySinceMillis, c.current.PrimarySinceMillis; before != 0 && now != 0 && now != before {
		c.previous.ServerUUID = "earlier " + c.previous.ServerUUID
	}

	if c.current.Binlog == "" && c.sameServer() {
		c.current.Binlog = c.previous.Binlog // temporarily unknown
	}
	c.binlogReset = c.sameServer() && binlog.WasReset(c.previous.Binlog, c.current.Binlog)
	return c
}

// compareWithBaseline compares the primary's current GTID set with the baseline, the set that was saved earlier. If the
// primary has lost transactions that this node has, it returns a description of that loss. Otherwise it saves the
// current set as the new baseline. The result conclusive is false if there is no answer yet, usually because
// comparisons are rate-limited.
func (d *Detector) compareWithBaseline(
	ctx context.Context, primary state.NodeView, local state.Observation, localBinlog string,
) (loss *model.HistoryLoss, conclusive bool, err error) {
	c := d.newComparison(primary, local, localBinlog)
	if c.previous == c.current {
		if local.Executed == d.state.LocalExecuted && localBinlog == d.state.LocalBinlog {
			return nil, true, nil
		}
		// The primary is idle, but this node was rebuilt or is catching up.
		return nil, true, d.saveBaseline(c)
	}

	interval := compareInterval
	if c.current.Executed == "" {
		interval = queryInterval
	}
	urgent := c.binlogReset || d.localBaselineOutdated(local, localBinlog)
	if !urgent && time.Since(d.comparedAt) < interval {
		return nil, false, nil
	}
	d.comparedAt = time.Now()

	if err := d.requireServer(ctx); err != nil {
		return nil, false, err
	}

	if c.current.Executed != "" && !c.binlogReset {
		lost, err := gtidset.Lost(c.previous.Executed, c.current.Executed)
		if err != nil {
			return nil, false, err
		}
		if lost == "" {
			return nil, true, d.saveBaseline(c)
		}
	}
	return d.confirmWithPrimary(ctx, c)
}

// localBaselineOutdated reports whether the saved copy of this node's own GTID set must be refreshed at once. That is
// so if none is saved, if mysqld has restarted, or if it has begun a new binary log. The saved set may then describe
// the data from before a rebuild. With such a set, holdsLostTransactions could not recognize a reset of the primary's
// binary logs.
func (d *Detector) localBaselineOutdated(local state.Observation, localBinlog string) bool {
	if local.Executed == "" {
		return false
	}
	restarted := !local.Run().Same(d.localRun)
	return d.state.LocalExecuted == "" || d.state.LocalBinlog != localBinlog || restarted
}

// confirmWithPrimary completes a comparison with a GTID set that it queries from the primary, because gossip is only a
// hint. It returns a loss if the primary lacks transactions that this node has, and an operator must decide about them.
// Otherwise it saves the current GTID sets for the next comparison. conclusive is false after an error, and while a new
// primary may still be applying its relay logs.
func (d *Detector) confirmWithPrimary(ctx context.Context, c comparison) (loss *model.HistoryLoss, conclusive bool, err error) {
	peer, err := d.opts.Peers.State(ctx, c.current.Node)
	if err != nil {
		return nil, false, err
	}
	primary := peer.Observation
	if !primary.Reachable || primary.ServerUUID != c.current.ServerUUID {
		return nil, false, errors.New("the primary is unreachable or has been replaced")
	}
	c.current.Executed = primary.Executed

	lost, err := d.lostByPrimary(c, primary)
	if err != nil {
		return nil, false, err
	}
	if lost == "" {
		return nil, true, d.saveBaseline(c)
	}

	affected, err := d.holdsLostTransactions(ctx, c, lost, primary)
	if err != nil {
		return nil, false, err
	}
	if !affected {
		return nil, true, d.saveBaseline(c)
	}

	if !c.sameServer() {
		// On a former primary, the extra transactions are errant ones, which a rejoin preserves.
		wasPrimary := c.previous.ServerUUID == c.local.ServerUUID
		record := d.opts.Leases.State().Primary
		unacknowledged := record.LastFailover().LeftOnlyUnacknowledged() && record.RoleChange.FromServer == c.previous.ServerUUID
		if d.opts.Policy().ArchivesErrant() || wasPrimary || unacknowledged {
			return nil, true, d.saveBaseline(c)
		}

		// The new primary may still be applying its relay logs.
		if d.differsSince.IsZero() {
			d.differsSince = time.Now()
		}
		if time.Since(d.differsSince) < d.opts.Policy().ErrantConfirm {
			return nil, false, nil
		}
	}

	d.differsSince = time.Time{}
	return newLoss(c, lost), true, nil
}

// lostByPrimary returns the GTIDs that the primary had at the previous comparison and now lacks, or may have reused
// after a reset of its binary logs.
func (d *Detector) lostByPrimary(c comparison, primary state.Observation) (string, error) {
	lost, err := gtidset.Lost(c.previous.Executed, primary.Executed)
	if err != nil {
		return "", err
	}

	if !c.binlogReset {
		// The primary's GTID history may begin after some server's last write. That server's GTIDs then only seem
		// lost, and ErrantGTIDs leaves them out.
		return state.ErrantGTIDs(lost, 0, primary)
	}
	if lost == "" {
		if _, err := primary.PurgedBeyond(c.previous.Executed); err != nil {
			return "", err
		}

		// A rebuild also restarts the binary log numbering, but leaves the old GTIDs in the purged set.
		return gtidset.Subtract(c.previous.Executed, primary.Purged)
	}
	return lost, nil
}

// saveBaseline saves the current GTID sets and binary log names of the primary and of this node. The next comparison
// starts from them.
func (d *Detector) saveBaseline(c comparison) error {
	d.differsSince = time.Time{}
	d.localRun = c.local.Run()
	return d.update(func(s *persistentState) {
		s.Primary = c.current
		s.LocalExecuted = c.local.Executed
		s.LocalBinlog = c.localBinlog
	})
}

// holdsLostTransactions reports whether this node has any of the transactions that the primary has lost, whose GTID set
// is the parameter lost. If the primary's binary logs were reset, all earlier transactions count as lost. This node
// then has some, unless it has no GTIDs or was reset too.
func (d *Detector) holdsLostTransactions(
	ctx context.Context, c comparison, lost string, primary state.Observation,
) (bool, error) {
	if primary.ServerUUID == c.local.ServerUUID {
		return false, nil // the primary learns of a loss from its replicas: see trackReportedLoss
	}

	executed, err := d.opts.Server.ExecutedGTIDs(ctx)
	if err != nil {
		return false, err
	}

	if c.binlogReset {
		lostLocally, err := gtidset.Lost(d.state.LocalExecuted, executed)
		if err != nil {
			return false, err
		}
		hasHistory := executed != "" && d.state.LocalExecuted != ""
		resetLocally := lostLocally != "" || binlog.WasReset(d.state.LocalBinlog, c.localBinlog)
		return hasHistory && !resetLocally, nil
	}

	// A lagging replica may have the lost transactions only in its relay logs.
	received := executed
	for _, src := range c.local.Sources {
		received, err = gtidset.Union(received, src.Retrieved)
		if err != nil {
			return false, err
		}
	}
	errant, err := state.ErrantGTIDs(received, c.local.ServerID, primary)
	if err != nil || errant == "" {
		return false, err
	}

	// Without an overlap, the errant transactions were all written on this node.
	return gtidsOverlap(errant, lost)
}

// gtidsOverlap reports whether two GTID sets have a transaction in common. It tests whether subtracting either set
// changes the other.
func gtidsOverlap(a, b string) (bool, error) {
	onlyA, err := gtidset.Subtract(a, b)
	if err != nil {
		return false, err
	}
	if onlyA != a {
		return true, nil
	}

	onlyB, err := gtidset.Subtract(b, a)
	if err != nil {
		return false, err
	}
	return onlyB != b, nil
}

// newLoss describes the transactions that the primary has lost, with the probable cause. The parameter lost is their
// GTID set.
func newLoss(c comparison, lost string) *model.HistoryLoss {
	primary := c.current.Node
	loss := &model.HistoryLoss{Primary: primary, GTIDs: gtids.Abbreviate(lost), Since: state.StampOf(time.Now())}

	switch {
	case c.binlogReset:
		loss.Description = reusedGTIDsMessage(primary)
		loss.GTIDs = ""
	case c.sameServer():
		loss.Description = fmt.Sprintf("%s lost transactions that it had executed: it was restored from a backup, or lost its latest commits in a crash", primary)
	case c.previous.Node == primary:
		loss.Description = fmt.Sprintf("%s was replaced by a different server instance", primary)
	default:
		loss.Description = fmt.Sprintf("%s replaced %s as primary before it had all transactions", primary, c.previous.Node)
	}
	return loss
}
