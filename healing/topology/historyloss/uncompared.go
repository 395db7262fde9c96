package historyloss

import (
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file compares a node that `resilver accept` could not compare. The primary may have reused the discarded GTIDs
// by now, so commit times decide.

// verdict says whether the primary has a transaction of this node.
type verdict int

const (
	shared       verdict = iota // the primary has it, or `resilver accept` does not cover it
	inconclusive                // that cannot be determined
	diverged                    // the primary lacks it
)

// findDivergedTransaction looks for a transaction that this node had before an operator ran `resilver accept`, and that
// the primary lacks. It checks the latest run of that command, and earlier runs that this node has not applied yet. If
// it finds such a transaction, it returns its GTID and the constant diverged. Otherwise, if a transaction cannot be
// judged, it returns that GTID and inconclusive. Otherwise it returns "" and shared.
func (d *Detector) findDivergedTransaction(ctx context.Context, accepted *model.Acceptance, local mysqld.LastSeen) (gtid string, worst verdict, err error) {
	if record := d.opts.Leases.State().Primary; record != nil && record.Node == d.opts.Node {
		return "", shared, nil // an operator has promoted it since
	}

	latest := model.EarlierAcceptance{At: accepted.At, Position: accepted.Position}
	earlier := accepted.DivergenceOf(d.opts.Node).Earlier
	applied := slices.IndexFunc(earlier, func(e model.EarlierAcceptance) bool { return e.At.Equal(d.state.DiscardsApplied.Time) })
	for _, decision := range append(slices.Clone(earlier[applied+1:]), latest) {
		beyond, err := d.originsBeyond(ctx, local, decision.Position)
		if err != nil {
			return "", inconclusive, err
		}
		for _, ours := range beyond {
			found, err := d.judgeTransaction(ctx, ours, decision, local.Observation)
			if err != nil || found == diverged {
				return ours.GTID, found, err
			}
			if found > worst {
				gtid, worst = ours.GTID, found
			}
		}
	}
	return gtid, worst, nil
}

// originsBeyond finds the GTID ranges that this node has received, and that the source of truth lacked when an operator
// ran `resilver accept`. It returns the first GTID of each range, with its commit time from this node's binary logs.
// The time is 0 if unknown.
func (d *Detector) originsBeyond(ctx context.Context, local mysqld.LastSeen, position model.AcceptedPosition) (origins []model.TransactionOrigin, err error) {
	primary := state.Observation{Executed: position.Executed, ServerID: position.ServerID, Replicated: position.Replicated}
	beyond, err := firstMissingOnPrimary(local.Observation, primary)
	if err != nil {
		return nil, err
	}

	// MariaDB servers share a domain's sequence numbers, so beyond has the same number once for each server that wrote
	// in the domain. Usually only one of those GTIDs exists. If the binary logs have one that another server wrote,
	// those without a commit time are dropped.
	dated := map[string]bool{}
	for _, gtid := range beyond {
		at, err := d.committedAt(ctx, local, gtid)
		if err != nil {
			return nil, fmt.Errorf("find %s in the binary logs: %w", gtid, err)
		}
		if at != 0 && !state.AllWrittenBy(gtid, local.Observation.ServerUUID) {
			dated[placeInSequence(gtid)] = true
		}
		origins = append(origins, model.TransactionOrigin{GTID: gtid, At: at})
	}
	return slices.DeleteFunc(origins, func(o model.TransactionOrigin) bool { return o.At == 0 && dated[placeInSequence(o.GTID)] }), nil
}

// placeInSequence returns a MariaDB GTID as domain-sequence, without its server id. It returns a MySQL GTID unchanged.
func placeInSequence(gtid string) string {
	if gtidset.IsMySQL(gtid) {
		return gtid
	}
	source, number, _ := gtidset.Cut(gtid)
	return fmt.Sprintf("%s-%d", source.Domain(), number)
}

// judgeTransaction decides whether `resilver accept` discards one transaction of this node. The source of truth lacked
// that transaction when the operator ran the command. The result is the constant diverged if the transaction is
// discarded, and inconclusive if that cannot be told. It is shared if the primary has the transaction now. It is also
// shared if the command does not cover the transaction. The command does not cover later transactions, writes on a
// replica, or writes that a failover left on a former primary. The operator was not shown those, so the configuration
// key policy.errant applies to them.
func (d *Detector) judgeTransaction(ctx context.Context, ours model.TransactionOrigin, decision model.EarlierAcceptance, local state.Observation) (verdict, error) {
	position := decision.Position
	dated := ours.At != 0
	wroteIt := func(server string) bool { return state.AllWrittenBy(ours.GTID, server) }
	byPrimary := wroteIt(position.ServerUUID) || slices.ContainsFunc(d.opts.Leases.State().FormerPrimaries, wroteIt)

	when := d.timingOf(ours, position)
	later := when == afterDecision || !dated && d.clonedSince(decision.At)
	if later || wroteIt(local.ServerUUID) && (!byPrimary || !dated || d.leftByFailover(ours, local.ServerUUID)) {
		return shared, nil
	}

	// Ask the primary before relying on the commit time. For a long or replayed statement, that time is too early.
	found, primary, err := d.compareWithPrimary(ctx, ours)
	switch {
	case found == inconclusive && byPrimary && when == beforeStart:
		return diverged, nil
	case found == diverged && dated && when == unordered: // a later primary may have written it
		return inconclusive, nil
	case dated || err != nil:
		return found, err
	case found == diverged && position.StillRuns(&primary): // after a restart, the primary may have lost it later
		return diverged, nil
	}
	return inconclusive, d.requireApplied(ours.GTID, local)
}

// timing places a transaction in the life of the mysqld that an operator has declared the source of truth.
type timing int

const (
	unordered timing = iota
	beforeStart
	beforeDecision // or about then
	afterDecision
)

// timingOf returns when a transaction was committed. Its commit time is by the clock of the server that wrote it.
func (d *Detector) timingOf(transaction model.TransactionOrigin, position model.AcceptedPosition) timing {
	if transaction.At == 0 {
		return unordered
	}

	offset, known := d.offsetFrom(position, transaction.GTID)
	isLater := transaction.At > offset.Convert(position.At.Time).UnixMicro()
	cluster := d.opts.Leases.State()
	stillPrimary := cluster.Primary != nil && cluster.Accepted.AppliesTo(cluster.Primary) && cluster.Primary.ServerUUID == position.ServerUUID
	switch {
	case !known && (isLater || !stillPrimary): // the time counts only if the role changes suggest the same
		return unordered
	case isLater:
		return afterDecision
	case clearlyBefore(transaction.At, offset.Convert(position.StartedAt.Time)):
		return beforeStart
	}
	return beforeDecision
}

// offsetFrom returns how far the clock of the server that wrote gtid is ahead of the clock that has dated position.
func (d *Detector) offsetFrom(position model.AcceptedPosition, gtid string) (offset state.ClockOffset, known bool) {
	if state.AllWrittenBy(gtid, position.ServerUUID) {
		return 0, true
	}

	view := d.opts.Cluster.View()
	var author, accepted string
	for name, node := range view.Nodes {
		switch {
		case node.ServerUUID == "":
		case node.ServerUUID == position.ServerUUID:
			accepted = name
		case state.AllWrittenBy(gtid, node.ServerUUID):
			author = name
		}
	}
	if author == "" || accepted == "" {
		return 0, false
	}
	return view.ClockOffset(author, accepted)
}

// leftByFailover reports whether a failover away from the given former primary left a transaction behind on that
// server. That is so if the transaction is older than the failover, and the promoted replica lacked it.
func (d *Detector) leftByFailover(transaction model.TransactionOrigin, formerPrimaryUUID string) bool {
	return slices.ContainsFunc(d.opts.Leases.State().Failovers, func(change state.RoleChange) bool {
		failover := change.Failover
		return change.FromServer == formerPrimaryUUID && transaction.At < failover.WritableByOldClock().UnixMicro() &&
			state.CountBeyond(transaction.GTID, failover.PromotedGTIDs) > 0
	})
}

// requireApplied returns an error if this node has not applied the transaction yet. Its commit time is read from the
// binary logs, so it is unknown while the transaction is only in the relay log.
func (d *Detector) requireApplied(gtid string, local state.Observation) error {
	unapplied, err := gtidset.Subtract(gtid, local.Executed)
	if err == nil && unapplied != "" {
		err = fmt.Errorf("%s has not applied %s yet", d.opts.Node, gtid)
	}
	return err
}

// clonedSince reports whether a rebuild that started after time t has replaced this node's data with a clone.
func (d *Detector) clonedSince(t state.Stamp) bool {
	return slices.ContainsFunc(d.opts.Leases.State().History, func(r model.Record) bool {
		cloned := r.Kind().ReplacesData() && !r.IsRollback() && !r.ClonesNothing()
		replaced := r.Outcome == model.Healed || r.Outcome == "" && d.dataChangedAt.After(r.Started.Time)
		return r.Node == d.opts.Node && cloned && replaced && r.Started.After(t.Time)
	})
}

// writtenSince reports whether someone may have written directly on this node after the operator ran `resilver accept`.
// The parameter own holds the GTIDs that were written on this node. A transaction counts as written afterwards if its
// commit time is unknown, or cannot be converted because the accepted node is gone.
func (d *Detector) writtenSince(ctx context.Context, own string, accepted *model.Acceptance, local mysqld.LastSeen) (bool, error) {
	position := accepted.Position
	if own == "" || position.At.IsZero() { // an older release records no position
		return false, nil
	}
	if err := d.requireServer(ctx); err != nil {
		return false, err
	}
	beyond, err := gtidset.Subtract(own, position.Executed)
	if err != nil {
		return false, err
	}

	view := d.opts.Cluster.View()
	offset, known := view.ClockOffset(d.opts.Node, accepted.Node)
	if beyond != "" && !known && view.Primary != nil && view.Primary.Node == accepted.Node {
		return false, fmt.Errorf("no report of %s has arrived yet", accepted.Node)
	}

	for interval := range gtidset.Intervals(beyond) {
		at, err := d.committedAt(ctx, local, interval.GTID(interval.Last))
		if err != nil || !known || !clearlyBefore(at, offset.Convert(position.At.Time)) {
			return true, err
		}
	}
	return false, nil
}

// clearlyBefore reports whether a commit time, in Unix microseconds, is known (not 0) and more than a second before t.
// The margin is needed because MariaDB rounds commit times down to a second.
func clearlyBefore(committedAt int64, t time.Time) bool {
	return committedAt != 0 && time.UnixMicro(committedAt).Add(time.Second).Before(t)
}
