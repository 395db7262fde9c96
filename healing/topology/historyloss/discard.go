package historyloss

import (
	"context"
	"errors"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Status tells the other nodes what this one knows about its own history and the primary's.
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

// applyDiscards records what a new `resilver accept` discards on this node, whether or not a loss was detected here.
func (d *Detector) applyDiscards(ctx context.Context, local mysqld.LastSeen, localBinlog string) error {
	accepted := d.opts.Leases.State().Accepted
	if accepted == nil || accepted.At.Equal(d.state.DiscardsApplied.Time) {
		return nil
	}

	loss, err := d.discardedHere(ctx, accepted, local)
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
		if loss != nil { // nothing is left for applyAcceptance
			s.Accepted = accepted.At
			s.Primary = primaryObservation{}
		}
	})
}

// noteCompareError publishes why this node cannot be promoted yet, and logs each new cause.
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

// discardedHere returns what the decision means for this node's current data, or nil. A loss without a resolution
// needs another decision.
func (d *Detector) discardedHere(ctx context.Context, accepted *model.Acceptance, local mysqld.LastSeen) (none *model.HistoryLoss, err error) {
	listed := accepted.DivergenceOf(d.opts.Node)
	if listed == nil || !listed.Covers(d.state.DataID) {
		return none, nil
	}

	loss := &model.HistoryLoss{Primary: accepted.Node, Description: accepted.Node + " has a different GTID history", Since: accepted.At}
	if listed.Compared() {
		loss.GTIDs = listed.GTIDs
		loss.Resolution = accepted.String()
		loss.OwnGTIDs = new(listed.OwnGTIDs)
		return loss, nil
	}

	// This node was down, or ran an older release and may have been rebuilt since.
	if local.Observation.Executed, err = d.opts.Server.ExecutedGTIDs(ctx); err != nil {
		return nil, err
	}
	gtid, found, err := d.divergedBefore(ctx, accepted, local)
	switch {
	case err != nil, found == shared:
		return none, err
	case found == inconclusive && d.state.loss() != nil: // applyAcceptance decides about that loss
		return none, nil
	case found == inconclusive:
		loss.Description = "the binary logs do not show whether " + gtid + " was discarded when " + accepted.String()
		return loss, nil
	}

	loss.GTIDs = gtid
	return loss, d.resolve(ctx, loss, accepted, local)
}

// resolve adds the decision to a loss that it does not list, unless someone may have written on this node since.
func (d *Detector) resolve(ctx context.Context, loss *model.HistoryLoss, accepted *model.Acceptance, local mysqld.LastSeen) error {
	own := state.WrittenOn(local.Observation.Executed, local.Observation.ServerUUID)
	written, err := d.writtenSince(ctx, own, accepted.Position, local)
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

// firstBeyond returns the first GTID of each range that this node has received and that the primary lacks.
func firstBeyond(local, primary state.Observation) (first []string, err error) {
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

// withdrawDiscardIfWritten asks for a new decision if someone has written on this node after the last one. The
// rebuild would discard those transactions too.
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

// mayHaveJoinedAfter reports whether the decision may have been made without this node. A member whose sidecar was not
// running then is listed.
func (d *Detector) mayHaveJoinedAfter(accepted *model.Acceptance) bool {
	hasList := !accepted.Position.At.IsZero()
	named := accepted.Node == d.opts.Node || accepted.DivergenceOf(d.opts.Node) != nil
	return hasList && !named && d.startedAt.After(accepted.At.Time)
}

// predates reports whether a loss happened before the decision. It may have been detected only afterwards.
func (d *Detector) predates(ctx context.Context, loss *model.HistoryLoss, accepted *model.Acceptance) (bool, error) {
	if accepted.Position.StartedAt.IsZero() || !loss.Since.After(accepted.At.Time) {
		return true, nil
	}
	_, primary, err := d.observePrimary(ctx)
	return accepted.StillRuns(&primary), err
}
