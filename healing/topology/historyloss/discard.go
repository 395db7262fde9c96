package historyloss

import (
	"context"
	"errors"
	"slices"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/gtids"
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
	}
}

// applyDiscards records what a new `resilver accept` discards on this node, whether or not a loss was detected here.
func (d *Detector) applyDiscards(ctx context.Context, local mysqld.LastSeen, localBinlog string) error {
	accepted := d.opts.Leases.State().Accepted
	if accepted == nil || accepted.At.Equal(d.state.DiscardsApplied.Time) {
		return nil
	}

	found, err := d.discardedHere(ctx, accepted, local)
	if err != nil {
		return err
	}
	if found != nil {
		d.opts.Logger.Warn("an operator has discarded transactions of this node", "gtids", found.GTIDs, "by", accepted.By)
		loss := &model.HistoryLoss{
			Primary:     accepted.Node,
			Description: accepted.Node + " has a different GTID history",
			GTIDs:       found.GTIDs,
			Since:       accepted.At,
			Resolution:  accepted.String(),
			OwnGTIDs:    new(found.OwnGTIDs),
		}
		if err := d.recordLoss(ctx, loss, localBinlog); err != nil {
			return err
		}
	}

	return d.update(func(s *persistentState) {
		s.DiscardsApplied = accepted.At
		if found != nil { // nothing is left for applyAcceptance
			s.Accepted = accepted.At
			s.Primary = primaryObservation{}
		}
	})
}

// discardedHere returns what the decision discards of this node's current data, or nil.
func (d *Detector) discardedHere(ctx context.Context, accepted *model.Acceptance, local mysqld.LastSeen) (found *model.Divergence, err error) {
	listed := accepted.DivergenceOf(d.opts.Node)
	if listed == nil || !listed.Covers(d.state.DataID) {
		return found, nil
	}
	if listed.UnknownReason == "" && listed.DataID != "" {
		return listed, nil
	}

	// This node was down, or ran an older release and may have been rebuilt since.
	if local.Observation.Executed, err = d.opts.Server.Executed(ctx); err != nil {
		return nil, err
	}
	earlier, err := d.divergedBefore(ctx, accepted, local)
	if earlier != "" {
		own := state.WrittenOn(local.Observation.Executed, local.Observation.ServerUUID)
		found = &model.Divergence{GTIDs: gtids.Abbreviate(earlier), OwnGTIDs: own}
	}
	return found, err
}

// divergedBefore returns a transaction that this node had before the decision, and that the primary lacks; empty if
// there is none. Writes on a replica are left to policy.errant, because the operator was not shown them.
func (d *Detector) divergedBefore(ctx context.Context, accepted *model.Acceptance, local mysqld.LastSeen) (string, error) {
	beyond, err := d.firstBeyond(ctx, local.Observation, accepted.Position.Executed)
	if err != nil {
		return "", err
	}

	wasPrimary := slices.Contains(d.opts.Leases.State().FormerPrimaries, local.Observation.ServerUUID)
	for _, gtid := range beyond {
		own := state.AllWrittenBy(gtid, local.Observation.ServerUUID)
		committedAt, err := d.committedAt(ctx, local, gtid)
		if err != nil {
			return "", err
		}
		dated := committedAt != 0
		if committedAt > accepted.Position.At.UnixMicro() || own && (!wasPrimary || !dated) {
			continue
		}

		name, primary, err := d.observePrimary(ctx)
		if err != nil {
			return "", err
		}
		if !dated && !accepted.StillRuns(&primary) {
			continue // the primary may have lost it later
		}
		lacks, err := d.primaryLacks(ctx, name, primary, model.TransactionOrigin{GTID: gtid, At: committedAt})
		if err != nil {
			return "", err
		}
		if lacks {
			return gtid, nil
		}
	}
	return "", nil
}

// firstBeyond returns the first GTID of each range that this node has received and that is not in position.
func (d *Detector) firstBeyond(ctx context.Context, local state.Observation, position string) (first []string, err error) {
	received, err := gtids.ExecutedAndReceived(ctx, d.opts.Server, local)
	if err != nil {
		return nil, err
	}

	beyond, err := d.opts.Server.GTIDSubtract(ctx, received, position)
	for interval := range gtidset.Intervals(beyond) {
		if interval.MariaDB {
			interval.First = min(interval.Last, state.NextSequence(position, interval.Source.Domain()))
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

// predates reports whether a loss happened before the decision. It may have been detected only afterwards.
func (d *Detector) predates(ctx context.Context, loss *model.HistoryLoss, accepted *model.Acceptance) (bool, error) {
	if accepted.Position.StartedAt.IsZero() || !loss.Since.After(accepted.At.Time) {
		return true, nil
	}
	_, primary, err := d.observePrimary(ctx)
	return accepted.StillRuns(&primary), err
}
