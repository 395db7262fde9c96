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

// trackContested covers a restarted primary that has lost transactions, and that an operator makes writable anyway.
// Its clients can reuse their GTIDs between two checks, after which the GTID sets show no difference. So this node
// notes the first of them while the primary is still read-only, and compares that transaction afterwards.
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
		beyond, err := firstBeyond(local.Observation, state.Observation{Executed: primary.Executed})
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

// compareContested records a loss unless the primary shows that it has regained the transaction.
func (d *Detector) compareContested(ctx context.Context, name string, local mysqld.LastSeen, localBinlog string) error {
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
		Primary:     name,
		Description: name + " was made writable although it had lost transactions, the first of which is " + d.state.Contested,
		Since:       state.StampOf(time.Now()),
	}, localBinlog)
}

// loggedCommitTime returns a transaction's original timestamp, or 0 if this node's binary logs do not have it.
func loggedCommitTime(ctx context.Context, local mysqld.LastSeen, gtid string) (int64, error) {
	logs := binlog.LogsOf(local.Datadir, local.Paths, "log_bin", false)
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

// compareWithPrimary returns diverged if the primary lacks a GTID, or has given it to another transaction.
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
