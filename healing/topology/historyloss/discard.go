package historyloss

import (
	"context"
	"errors"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Status returns what other nodes need to know about this node's GTID history. That is the last `resilver accept` that
// this node has applied, whether it discarded transactions here, and the primary's GTID set when it was last seen
// writable.
func (d *Detector) Status() *model.HistoryStatus {
	d.mu.Lock()
	defer d.mu.Unlock()

	loss := d.state.loss()
	return &model.HistoryStatus{
		DataID:       d.state.DataID,
		Applied:      d.state.DiscardsApplied,
		Discarded:    loss != nil && loss.Resolution != "",
		LastWritable: d.lastWritable,
		CompareError: d.compareError,
	}
}

// applyDiscards handles a new `resilver accept`, by which an operator has declared one node the source of truth. If
// this node has transactions that the source of truth lacks, applyDiscards records them as lost. It does so even if
// this node's own checks had not noticed them.
func (d *Detector) applyDiscards(ctx context.Context, local mysqld.LastSeen, localBinlog string) error {
	accepted := d.opts.Leases.State().Accepted
	if accepted == nil || accepted.At.Equal(d.state.DiscardsApplied.Time) {
		return nil
	}

	loss, err := d.findDiscarded(ctx, accepted, local)
	d.noteCompareError(err)
	if err != nil {
		return err
	}
	if loss != nil {
		d.opts.Logger.Warn("this node differs from the accepted source of truth", "what", loss.Description, "gtids", loss.GTIDs,
			"discarded", loss.Resolution != "", "by", accepted.By)
		if err := d.recordLoss(ctx, loss, localBinlog); err != nil {
			return err
		}
	}

	return d.update(func(s *persistentState) {
		s.DiscardsApplied = accepted.At
		if loss != nil { // the loss already reflects this decision, so applyAcceptance must skip it
			s.Accepted = accepted.At
			s.Primary = primaryObservation{}
		}
	})
}

// noteCompareError stores, for [Detector.Status], why this node could not be compared with the node that an operator
// has declared the source of truth. It logs each new cause, and a nil err clears it. The node cannot be promoted until
// the comparison succeeds.
func (d *Detector) noteCompareError(err error) {
	cause := ""
	if err != nil {
		cause = state.OneLine(err.Error())
	}
	if cause != "" && cause != d.compareError {
		d.opts.Logger.Warn("cannot compare this node with the accepted source of truth; it cannot be promoted until that succeeds", "error", err)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.compareError = cause
}

// findDiscarded returns the transactions of this node that an operator has discarded with `resilver accept`. That
// command declares another node the source of truth, and so discards what that node lacks. The result is nil if this
// node has no such transactions. If the result's Resolution is empty, it is unclear whether the command covers them,
// and the operator must decide again.
func (d *Detector) findDiscarded(ctx context.Context, accepted *model.Acceptance, local mysqld.LastSeen) (noLoss *model.HistoryLoss, err error) {
	listed := accepted.DivergenceOf(d.opts.Node)
	if listed == nil || !listed.Covers(d.state.DataID) {
		return noLoss, nil
	}

	loss := &model.HistoryLoss{Primary: accepted.Node, Description: accepted.Node + " has a different GTID history", Since: accepted.At}
	if listed.Compared() {
		loss.GTIDs = listed.GTIDs
		loss.Resolution = accepted.String()
		loss.OwnGTIDs = new(listed.OwnGTIDs)
		return loss, nil
	}

	// The command's comparison is missing or unusable, so compare now. This node was down, or it ran an older release
	// and may have been rebuilt since.
	if local.Observation.Executed, err = d.opts.Server.ExecutedGTIDs(ctx); err != nil {
		return nil, err
	}
	gtid, found, err := d.findDivergedTransaction(ctx, accepted, local)
	switch {
	case err != nil, found == shared:
		return noLoss, err
	case found == inconclusive && d.state.loss() != nil: // applyAcceptance decides about that loss
		return noLoss, nil
	case found == inconclusive:
		loss.Description = "the binary logs do not show whether " + gtid + " was discarded when " + accepted.String()
		return loss, nil
	}

	loss.GTIDs = gtid
	return loss, d.markDiscardable(ctx, loss, accepted, local)
}

// markDiscardable sets loss.Resolution, which allows this node's extra transactions to be discarded because an operator
// has run `resilver accept`. It is for extra transactions that the command did not list. If someone may have written on
// this node since the command, it leaves loss.Resolution empty, and says why in loss.Description.
func (d *Detector) markDiscardable(ctx context.Context, loss *model.HistoryLoss, accepted *model.Acceptance, local mysqld.LastSeen) error {
	own := state.WrittenOn(local.Observation.Executed, local.Observation.ServerUUID)
	written, err := d.writtenSince(ctx, own, accepted, local)
	if err != nil {
		return err
	}
	if written {
		loss.Description = "transactions may have been written on " + d.opts.Node + " after " + accepted.String()
		loss.GTIDs = ""
		return nil
	}

	loss.Resolution = accepted.String()
	loss.OwnGTIDs = &own
	return nil
}

// firstMissingOnPrimary returns the first GTID of each range that this node has received and that the primary lacks.
func firstMissingOnPrimary(local, primary state.Observation) (first []string, err error) {
	received, err := local.ExecutedAndReceived()
	if err != nil {
		return nil, err
	}

	beyond, err := state.ErrantGTIDs(received, local.ServerID, primary)
	for interval := range gtidset.Intervals(beyond) {
		if interval.MariaDB {
			interval.First = min(interval.Last, state.NextSequence(primary.Executed, interval.Source.Domain()))
		}
		first = append(first, interval.GTID(interval.First))
	}
	return first, err
}

// observePrimary probes the recorded primary.
func (d *Detector) observePrimary(ctx context.Context) (name string, primary state.Observation, err error) {
	record := d.opts.Leases.State().Primary
	if record == nil {
		return "", primary, errors.New("no primary is recorded")
	}

	peer, err := d.opts.Peers.State(ctx, record.Node)
	if err == nil && !peer.Observation.Reachable {
		err = errors.New("the primary is unreachable")
	}
	return record.Node, peer.Observation, err
}

// withdrawDiscardIfWritten withdraws the operator's permission to discard this node's extra transactions, if someone
// has written on this node since. The permission came from `resilver accept`, and is saved in loss.Resolution. The
// operator must then decide again, because a rebuild of this node would discard the new transactions too.
func (d *Detector) withdrawDiscardIfWritten(local state.Observation) error {
	loss := d.state.loss()
	if loss == nil || loss.OwnGTIDs == nil {
		return nil
	}
	if state.CountBeyond(state.WrittenOn(local.Executed, local.ServerUUID), *loss.OwnGTIDs) == 0 {
		return nil
	}

	loss.Description = "transactions were written on " + d.opts.Node + " after " + loss.Resolution
	loss.GTIDs = ""
	loss.Resolution = ""
	loss.OwnGTIDs = nil
	return d.update(func(s *persistentState) { s.Losses[s.DataID] = *loss })
}

// mayHaveJoinedAfter reports whether this node's data may have joined the cluster after the operator ran `resilver
// accept`. That is so if the command's result names neither this node nor its data. A node that was already a member
// would be named even if its sidecar was down.
func (d *Detector) mayHaveJoinedAfter(accepted *model.Acceptance) bool {
	switch {
	case accepted.Node == d.opts.Node, accepted.DivergenceOf(d.opts.Node) != nil:
		return false
	case accepted.Unaffected != nil:
		return accepted.Unaffected[d.opts.Node] != d.state.DataID
	}
	listsNodes := !accepted.Position.At.IsZero() // releases before 0.6 list none
	return listsNodes && d.startedAt.After(accepted.At.Time)
}

// lossPredatesAccept reports whether the primary had already lost the transactions when the operator ran `resilver
// accept`, which declares a node the source of truth. That is so if mysqld on the accepted node has not restarted since
// the command, because it cannot lose transactions without a restart. A decision that names no run of mysqld also
// covers a loss that is dated before it.
func (d *Detector) lossPredatesAccept(ctx context.Context, loss *model.HistoryLoss, accepted *model.Acceptance) (bool, error) {
	datedBefore := accepted.Position.StartedAt.IsZero() || !loss.Since.After(accepted.At.Time)
	if accepted.Position.RunID == "" && datedBefore {
		return true, nil
	}
	_, primary, err := d.observePrimary(ctx)
	return accepted.StillRuns(&primary), err
}
