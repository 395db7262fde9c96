package historyloss

import (
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

// trackContested detects that an operator has made the primary writable although it had lost transactions in a restart.
// New writes can then reuse the lost GTIDs between two checks, after which the GTID sets show no difference. So while
// the primary is still read-only, this node saves the first lost GTID in d.state.Contested. Once the primary is
// writable, this node checks whether that GTID names the same transaction on both nodes. If not, it records that the
// primary has lost transactions.
func (d *Detector) trackContested(ctx context.Context, view state.View, local mysqld.LastSeen) error {
	record := d.opts.Leases.State().Primary
	if record == nil || record.Node == d.opts.Node && d.state.Contested == "" {
		return nil
	}

	primary := view.Nodes[record.Node]
	switch {
	case !primary.Reachable:
		return nil
	case !primary.Writable && primary.Executed != "" && primary.ReportedState().Has(state.PrimaryBehind):
		if err := d.requireServer(ctx); err != nil {
			return err
		}
		beyond, err := firstMissingOnPrimary(local.Observation, state.Observation{Executed: primary.Executed})
		i := slices.IndexFunc(beyond, func(gtid string) bool { return state.AllWrittenBy(gtid, primary.ServerUUID) })
		if i < 0 {
			return err
		}
		return d.update(func(s *persistentState) { s.Contested = beyond[i] })
	case !primary.Writable || d.state.Contested == "":
		return nil
	}

	if state.AllWrittenBy(d.state.Contested, primary.ServerUUID) && d.state.loss() == nil {
		if err := d.compareContested(ctx, record.Node, local, view.Nodes[d.opts.Node].Log); err != nil {
			return err
		}
	}
	return d.update(func(s *persistentState) { s.Contested = "" })
}

// compareContested checks whether the primary has got back a transaction that it had lost. d.state.Contested holds the
// GTID of that transaction. The primary must have that GTID, with the same commit time as this node. Otherwise
// compareContested records that the primary has lost transactions.
func (d *Detector) compareContested(ctx context.Context, primary string, local mysqld.LastSeen, localBinlog string) error {
	if err := d.requireServer(ctx); err != nil {
		return err
	}
	if err := d.requireApplied(d.state.Contested, local.Observation); err != nil {
		return err
	}
	committedAt, err := d.committedAt(ctx, local, d.state.Contested)
	if err != nil {
		return err
	}
	found, _, err := d.compareWithPrimary(ctx, model.TransactionOrigin{GTID: d.state.Contested, At: committedAt})
	if err != nil || found == shared {
		return err
	}

	return d.recordLoss(ctx, &model.HistoryLoss{
		Primary:     primary,
		Description: primary + " was made writable although it had lost transactions, the first of which is " + d.state.Contested,
		Since:       state.StampOf(time.Now()),
	}, localBinlog)
}

// loggedCommitTime returns a transaction's original commit time in Unix microseconds, from this node's binary logs. It
// returns 0 if the logs do not have the transaction, or if a replication filter makes the time unreliable.
func (d *Detector) loggedCommitTime(ctx context.Context, local mysqld.LastSeen, gtid string) (int64, error) {
	logs := binlog.LogsOf(local.Datadir, local.Paths, "log_bin", false).Through(d.opts.Binlogs)
	src := local.Observation.Source()
	if logs.Basename == "" || src != nil && src.Filters != "" { // see sameOrigin
		return 0, nil
	}

	origin, err := logs.Origin(ctx, gtid)
	if err != nil || origin.GTID != gtid {
		return 0, err
	}
	return origin.At, nil
}

// compareWithPrimary checks whether the primary has one of this node's transactions, by its GTID and commit time. It
// returns the constant shared if both match. It returns diverged if the primary lacks the GTID, or has it with another
// commit time. It returns inconclusive if either commit time is unknown. The second result is the probe of the primary
// that was used.
func (d *Detector) compareWithPrimary(ctx context.Context, ours model.TransactionOrigin) (verdict, state.Observation, error) {
	name, primary, err := d.observePrimary(ctx)
	if err != nil {
		return inconclusive, primary, fmt.Errorf("ask the primary about %s: %w", ours.GTID, err)
	}

	missing, err := state.ErrantGTIDs(ours.GTID, 0, primary)
	if err == nil && missing != "" {
		return diverged, primary, nil
	}
	if err != nil || ours.At == 0 {
		return inconclusive, primary, err
	}

	theirs, err := d.opts.Origin(ctx, name, ours.GTID)
	switch {
	case err != nil, theirs.GTID != ours.GTID: // its binary log may be purged
		return inconclusive, primary, err
	case theirs.At != ours.At:
		return diverged, primary, nil
	}
	return shared, primary, nil
}
