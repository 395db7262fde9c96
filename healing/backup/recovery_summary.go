package backup

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
)

// sizeSamples is how many segments are read to estimate the size of a replay, which may have thousands.
const sizeSamples = 64

// RecoveryRequestFor returns the request for a target that has come through the admin API or the journal.
func RecoveryRequestFor(target model.RestoreTarget, cluster, backupID string) (req RecoveryRequest, err error) {
	req = RecoveryRequest{Target: Target{Time: target.Time.Time}, Cluster: cluster, Backup: backupID}
	switch {
	case target.Before == "":
	case !target.Time.IsZero():
		err = errors.New("a restore ends at a time or before a GTID, not both")
	default:
		if req.Before, err = gtidset.ParseGTID(target.Before); err != nil || req.Before.IsZero() {
			err = fmt.Errorf("%q is not a single GTID", target.Before)
		}
	}
	return req, err
}

// Summary describes the backup for the plan and the safety checks of a restore.
func (b Judged) Summary() model.BackupSummary {
	summary := model.BackupSummary{
		ID:             b.ID,
		Location:       b.Location(),
		Cluster:        b.Cluster,
		ClusterID:      b.ClusterID,
		Node:           b.Node,
		Taken:          b.Taken,
		Flavor:         b.Flavor,
		ServerVersion:  b.ServerVersion,
		Executed:       b.Executed,
		Bytes:          b.Bytes,
		Encrypted:      b.Encryption != nil,
		StartupOptions: b.StartupOptions,
		Incomplete:     b.Incomplete,
		MemoryTables:   b.MemoryTables.Abbreviated(),
		Faults:         b.Faults,
	}
	summary.SettingsWarning = b.SettingsWarning()
	if b.Encryption != nil {
		summary.MasterKey = b.Encryption.MasterKey
	}
	return summary
}

// Summary describes the plan for an operator, and lets [Repository.PlanAgain] repeat it.
func (rec *Recovery) Summary(ctx context.Context, target model.RestoreTarget) (*model.Replay, error) {
	replay := &model.Replay{
		Target:        target,
		Timeline:      rec.TimelineNumber(),
		LastSegment:   rec.lastSegment.Number,
		Segments:      rec.Segments(),
		Executed:      rec.Executed.String(),
		Time:          rec.Time,
		Warning:       strings.Join(rec.Warnings, "; "),
		LastIncluded:  rec.LastIncluded,
		FirstExcluded: rec.FirstExcluded,
	}

	stride := replay.Segments/sizeSamples + 1
	for number := rec.firstSegment; rec.Timeline != nil && number <= replay.LastSegment; number += stride {
		s, err := rec.Timeline.Segment(ctx, number)
		if err != nil {
			return nil, err
		}
		replay.Bytes += s.Bytes * int64(min(stride, replay.LastSegment-number+1))
	}
	return replay, nil
}

// PlanAgain returns the plan that replay summarizes, even if the archive has grown since. It fails with [ErrUnreachable]
// rather than restore anything else.
func (r *Repository) PlanAgain(ctx context.Context, backupID string, replay model.Replay) (*Recovery, error) {
	req, err := RecoveryRequestFor(replay.Target, "", backupID)
	if err != nil {
		return nil, err
	}

	var rec *Recovery
	if replay.Timeline == 0 {
		var b *Backup
		if b, err = r.find(ctx, backupID); err == nil {
			rec = withoutReplay(b.Judge(req.Evidence))
		}
	} else {
		rec, err = r.PlanRecovery(ctx, req)
	}
	if err != nil {
		return nil, err
	}

	if req.Target == (Target{}) && replay.LastSegment < rec.lastSegment.Number {
		s, err := rec.Timeline.Segment(ctx, replay.LastSegment)
		if err != nil {
			return nil, err
		}
		rec.lastSegment, rec.lastCount, rec.Executed, rec.Time = s, s.Transactions, s.After, s.Until
	}
	if rec.TimelineNumber() != replay.Timeline || rec.Executed.String() != replay.Executed {
		return nil, fmt.Errorf("%w: it has changed since the plan was made, and now leads to %s instead of %s; run the command again",
			ErrUnreachable, rec.Executed, replay.Executed)
	}
	return rec, nil
}
