package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/state"
)

const (
	// listRounds is how many intervals pass between two listings of the store, which find missing segments.
	listRounds = 5
	// supplyTimeout is how long the replicas may store nothing of what the primary lacks, before that counts as a gap.
	supplyTimeout = 2 * time.Minute
	// gapInterval is the least time between two gaps due to missing or misordered transactions. Their cause may recur, and each costs a backup.
	gapInterval = time.Hour
	// mountTimeout is how long the store may lack all timelines before a new one begins. It may only be unmounted.
	mountTimeout = time.Hour
	// caveatPeriod is how long the status mentions temporary tables.
	caveatPeriod    = 24 * time.Hour
	maxProblemBytes = 1000
)

// primaryState is what the primary remembers from one round to the next.
type primaryState struct {
	window       backup.Window
	listedBackup string // the newest backup in Raft when the store was listed
	shrunk       bool   // the previous listing showed a shorter window than the report has
	cleaned      bool   // the remains of killed uploads have been removed

	lackingSince   time.Time // zero unless this node's logs lack what follows lackingSegment
	lackingSegment int
	lastLackGap    time.Time // when missing or misordered transactions last ended a timeline

	temporaryTablesAt time.Time
}

// round is one attempt of the primary to extend the archive.
type round struct {
	*Archiver
	cfg     config.Backup
	cluster model.ConsensusState
	self    state.Observation
	now     time.Time
	report  model.BinlogArchive
}

// runAsPrimary runs a round and records its outcome in Raft.
func (a *Archiver) runAsPrimary(ctx context.Context, cfg config.Backup, cluster model.ConsensusState, now time.Time) error {
	r := &round{Archiver: a, cfg: cfg, cluster: cluster, self: a.observe(ctx), now: now}
	if len(a.samples.list()) == 0 || !r.self.Reachable || r.self.ServerUUID != cluster.Primary.ServerUUID {
		return nil
	}
	if previous := cluster.Backups.Archive; previous != nil {
		r.report = *previous
	}
	r.report.Node, r.report.Interval, r.report.Wanted = a.opts.Node, cfg.ArchiveInterval, ""

	err := r.extend(ctx)
	a.nextRound = now.Truncate(cfg.ArchiveInterval).Add(cfg.ArchiveInterval)
	if err != nil {
		a.nextRound = time.Now().Add(min(retryInterval, cfg.ArchiveInterval/2))
	}
	if r.report.Wanted == "" { // the replicas' time runs only while they are asked
		a.lackingSince = time.Time{}
	}

	if t := a.timeline; t != nil && t.Number == r.report.Timeline {
		r.report.Until = t.Last.Until
		a.samples.dropBefore(t.Last.Until.Time)
		err = errors.Join(err, r.checkWindow(ctx))
	}
	if ctx.Err() != nil {
		return nil
	}

	r.noteProblem(err)
	r.report.Caveat = r.caveat()

	if previous := cluster.Backups.Archive; previous != nil && reflect.DeepEqual(*previous, r.report) {
		return nil
	}
	return a.opts.Update(ctx, model.BackupUpdate{Archive: &r.report})
}

func (r *round) noteProblem(err error) {
	if err == nil {
		r.report.Problem, r.report.ProblemSince = "", state.Stamp{}
		return
	}

	if r.report.Problem == "" {
		r.opts.Logger.Warn("the binary log archive does not advance", "error", err)
		r.report.ProblemSince = state.StampOf(r.now)
	}
	r.report.Problem = abbreviate(err)
}

// abbreviate returns an error's text for the report.
func abbreviate(err error) string {
	text := []rune(state.OneLine(err.Error()))
	return string(text[:min(len(text), maxProblemBytes)])
}

// extend archives what is durable, in the current timeline if that can continue.
func (r *round) extend(ctx context.Context) error {
	if err := r.open(ctx, r.cfg, r.self); err != nil {
		return err
	}
	if err := r.refresh(ctx); err != nil {
		return r.storeError(err)
	}
	if err := r.probeStore(ctx); err != nil {
		return r.storeError(err)
	}
	if err := r.refuseNewArchive(); err != nil {
		r.report.From = state.Stamp{}
		return err
	}

	// A primary that has lost nothing has the whole timeline, which only earlier samples and primaries have extended.
	samples := r.samples.list()
	if len(samples) == 0 {
		return nil
	}
	end, err := r.whyTimelineEnds(samples[len(samples)-1])
	if err != nil {
		return err
	}
	if r.timeline == nil {
		r.report.From = state.Stamp{}
	}
	if r.timeline == nil && r.mayBeUnmounted(ctx) {
		return fmt.Errorf("%s. Fix: mount the store; otherwise a new timeline begins within %s", end.reason, state.FormatDuration(mountTimeout))
	}
	if end.reason != "" {
		return r.startTimeline(ctx, end)
	}
	r.adoptTimeline()

	last := r.timeline.Last
	samples = slices.DeleteFunc(samples, func(s sample) bool { return !state.StampOf(s.until).After(last.Until.Time) })
	if len(samples) == 0 {
		return nil
	}
	if samples, err = r.queryAcknowledgers(ctx, r.cluster, r.self).durable(samples, last.After); err != nil {
		return err
	}
	target := samples[len(samples)-1]

	err = r.appendUpTo(ctx, r.self, samples, &backup.Checkpoint{Node: r.opts.Node, PrimarySince: r.cluster.Primary.Since})
	if lack, lacking := errors.AsType[*lackError](err); lacking {
		return r.askReplicas(ctx, target, lack)
	}
	if err != nil {
		return r.storeError(err)
	}
	if damage := r.timeline.Damage; damage != nil {
		return r.startTimeline(ctx, gap("%v", damage))
	}
	return nil
}

// mayBeUnmounted reports whether a store without timelines is to be waited for. It is mounted if it has the newest backup,
// which another node has taken.
func (r *round) mayBeUnmounted(ctx context.Context) bool {
	if r.report.Store != r.cfg.Store || r.report.Problem != "" && r.now.Sub(r.report.ProblemSince.Time) >= mountTimeout {
		return false
	}
	newest := r.cluster.Backups.Newest
	return newest == nil || newest.Node == r.opts.Node || r.findBackup(ctx, newest.ID) != nil
}

// findBackup returns an error unless this node's store has the backup.
func (r *round) findBackup(ctx context.Context, id string) error {
	_, err := backup.Find(ctx, config.Backup{Store: r.cfg.Store, S3: r.cfg.S3}, id)
	return err
}

// storeError makes the next round open the store again, in case its credentials have changed.
func (r *round) storeError(err error) error {
	r.session.Reconnect()
	return fmt.Errorf("%w. Fix: run `resilver doctor` on %s", err, r.opts.Node)
}

// refresh brings the timeline up to date. It lists the store only now and then.
func (r *round) refresh(ctx context.Context) error {
	newest := r.cluster.Backups.NewestID()
	if r.timeline != nil && r.now.Sub(r.listedAt) < listRounds*r.cfg.ArchiveInterval && newest == r.listedBackup && !r.shrunk {
		// A bucket is never unmounted, and its conditional write shows whether another node has appended. Replicas do so only
		// while there is a problem.
		if _, _, isS3 := r.cfg.Bucket(); isS3 && !r.probed.overwrites && r.report.Problem == "" {
			return nil
		}
		if err := r.timeline.Refresh(ctx); !errors.Is(err, backup.ErrDamaged) {
			return err
		}
	}

	if err := r.list(ctx, r.cluster.ClusterID); err != nil {
		return err
	}
	r.listedBackup, r.window = newest, backup.Window{}

	if r.timeline != nil && !r.cleaned && r.cluster.Backups.Archive != nil && r.cluster.Backups.Archive.Wanted == "" {
		r.cleaned = r.timeline.RemoveUnfinished(ctx) == nil
	}
	return nil
}

func (r *round) whyTimelineEnds(newest sample) (timelineEnd, error) {
	if end := checkContinuity(r.timeline, r.cluster, r.self, newest); end.reason != "" {
		return end, nil
	}
	logs, err := r.opts.Logs()
	if err != nil {
		return timelineEnd{}, err
	}
	return checkCheckpoint(r.timeline, r.cluster.Primary, logs)
}

// askReplicas asks the replicas for what this node's logs lack. It ends the timeline if they do not supply it.
func (r *round) askReplicas(ctx context.Context, target sample, lack *lackError) error {
	if r.lackingSince.IsZero() || r.lackingSegment != r.timeline.Last.Number {
		r.lackingSince, r.lackingSegment = r.now, r.timeline.Last.Number
	}
	tooSoon, canBeSupplied := r.now.Sub(r.lastLackGap) < gapInterval, lack.fix == ""
	if canBeSupplied && (tooSoon || r.now.Sub(r.lackingSince) < supplyTimeout) {
		r.report.Wanted = r.wanted(target).String()
		return fmt.Errorf("waiting for a replica to supply transactions, because on %s %w", r.opts.Node, lack)
	}
	if tooSoon {
		return fmt.Errorf("on %s %w; a new timeline begins at %s. Fix: %s", r.opts.Node, lack, state.StampOf(r.lastLackGap.Add(gapInterval)), lack.fix)
	}

	if lack.damaged { // the new timeline would begin in the same file
		rotateCtx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		if err := r.opts.Server.RotateBinlog(rotateCtx); err != nil {
			return errors.Join(lack, err)
		}
		r.takeSample(ctx)
	}
	err := r.startTimeline(ctx, gap("no node could supply the next transactions; on %s %s", r.opts.Node, gtids.Abbreviate(lack.Error())))
	if err == nil {
		r.lastLackGap = r.now
	}
	return err
}

// wanted returns how far a replica should archive. A former primary may not log what it replicates, so it is asked only for
// what preceded this node's promotion.
func (r *round) wanted(target sample) gtidset.Set {
	promoted, err := gtidset.Parse(r.cluster.Primary.PromotedGTIDs)
	if err != nil || r.timeline.Last.After.Reaches(promoted) || !target.executed.Reaches(promoted) {
		return target.executed
	}
	return promoted
}

// startTimeline begins the next timeline at the primary's present state.
func (r *round) startTimeline(ctx context.Context, end timelineEnd) error {
	// resilver keeps a primary read-only that may have lost data. A failover can then still continue the timeline.
	samples := r.samples.list()
	if len(samples) == 0 || end.isGap && !r.self.Writable() {
		return fmt.Errorf("%s; a new timeline begins once the primary is writable. Fix: see `resilver status`", end.reason)
	}
	if err := r.confirmPrimary(ctx); err != nil {
		return err
	}

	newest := samples[len(samples)-1]
	info := backup.TimelineInfo{
		Cluster:   r.opts.Cluster,
		ClusterID: r.cluster.ClusterID,
		Number:    r.report.Timeline + 1,
		Started:   state.StampOf(newest.until),
		Start:     newest.executed,
		Reason:    end.reason,
		IsGap:     end.isGap,
		History:   historyOf(r.cluster),
	}
	if r.timeline != nil {
		info.Number = max(info.Number, r.timeline.Number+1)
	}

	timeline, err := r.repo.StartTimeline(ctx, info)
	for errors.Is(err, fs.ErrExist) && ctx.Err() == nil { // the listing has left out a damaged one
		info.Number++
		timeline, err = r.repo.StartTimeline(ctx, info)
	}
	if err != nil {
		return r.storeError(err)
	}

	r.opts.Logger.Info("new timeline in the binary log archive", "timeline", info.Number, "reason", end.reason)
	if ended := r.timeline; ended != nil && ended.Number == r.report.Timeline && ended.Damage != nil {
		r.report.Until = ended.Last.Until // the gap begins before the end that was reported
	}
	r.timeline, r.window = timeline, backup.Window{}
	r.adoptTimeline()
	return nil
}

// confirmPrimary fails unless a quorum confirms that this node has been the primary since the round began. A host that
// resumes after a failover still has the old primary record, and lacks what its successor has archived.
func (r *round) confirmPrimary(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if err := r.opts.ReadBarrier(ctx); err != nil {
		return fmt.Errorf("a new timeline needs a quorum to confirm that %s is still the primary: %w. "+
			"Fix: start the unreachable sidecars (see `resilver status`)", r.opts.Node, err)
	}
	if current := r.opts.State(); !r.isPrimary(current) || !current.Primary.Since.Equal(r.cluster.Primary.Since.Time) {
		return fmt.Errorf("%s begins no new timeline, because the primary has changed. The current primary continues the archive", r.opts.Node)
	}
	return nil
}

// adoptTimeline puts the current timeline into the report. The round that began it may not have reached Raft.
func (r *round) adoptTimeline() {
	t := r.timeline
	r.report.Store = r.cfg.Store
	if t.Number == r.report.Timeline {
		return
	}
	if t.IsGap {
		r.report.Gap = &model.ArchiveGap{From: r.report.Until, Time: t.Started, Reason: t.Reason}
	}
	r.report.Timeline, r.report.From = t.Number, state.Stamp{}
	r.report.BackupWanted = state.StampOf(r.now)
}

// checkWindow reports the restorable window, and asks for a backup if there is none.
func (r *round) checkWindow(ctx context.Context) (err error) {
	if r.window.Oldest() == nil {
		if r.window, err = r.timeline.Window(ctx, r.evidence); err != nil {
			return r.storeError(err)
		}
	}

	// Expiry never takes a time within backup.keep.
	from, before := r.window.From, r.report.From
	shrunk := !before.IsZero() && (from.IsZero() || from.After(before.Time) && r.now.Sub(from.Time) < r.cfg.Keep)
	if r.shrunk = shrunk && !r.shrunk; r.shrunk { // a listing that overlaps an upload or an expiry may miss objects, so it takes two
		r.nextRound = time.Time{}
		return nil
	}
	if shrunk {
		reason := cmp.Or(r.window.Excluded, r.window.Broken, fmt.Errorf("the backup or the segments for %s were deleted before they had expired", before))
		r.report.Gap = &model.ArchiveGap{Time: state.StampOf(r.now), Reason: abbreviate(reason)}
	}
	r.report.From = from
	if r.window.Oldest() != nil {
		r.report.BackupWanted = state.Stamp{}
		return nil
	}
	return cmp.Or(r.askForBackup(ctx), r.checkBackupsFit())
}

// checkBackupsFit fails if even a backup from long after the timeline's start lacks some of what preceded that.
func (r *round) checkBackupsFit() error {
	newest, gap := r.cluster.Backups.Newest, r.report.Gap
	if r.timeline.HasBackup() || newest == nil || newest.Taken.Before(r.timeline.Started.Add(time.Hour)) || gap != nil && gap.Time.After(newest.Taken.Time) {
		return nil
	}
	return fmt.Errorf("timeline %d does not continue from backup %s, whose donor lagged or lacks a GTID domain of the primary. "+
		"Fix: let the replicas catch up (see `resilver status`); on MariaDB, also delete a GTID domain on all nodes or on none", r.timeline.Number, newest.ID)
}

// askForBackup asks for a backup, unless one is under way or the last one may yet become usable. The scheduler limits how
// often one is taken.
func (r *round) askForBackup(ctx context.Context) error {
	backups, wanted := r.cluster.Backups, r.report.BackupWanted.Time
	newest := backups.Newest
	if wanted.After(backups.ServedUntil(r.now)) || newest.IsGood() && newest.Taken.After(r.timeline.Last.Until.Time) {
		return nil
	}

	if newest != nil {
		if errors.Is(r.findBackup(ctx, newest.ID), backup.ErrNotFound) {
			return fmt.Errorf("backup %s of %s is not in backup.store on %s, so the archive has nothing to restore onto. "+
				"Fix: set backup.store to a mount or a bucket that all nodes share", newest.ID, newest.Node, r.opts.Node)
		}
	}

	r.report.BackupWanted = state.StampOf(r.now)
	return nil
}

// caveat says which archived transactions may not restore correctly.
func (r *round) caveat() string {
	switch unlogged := r.opts.Unlogged(); {
	case r.probed.overwrites && r.timeline != nil:
		return noConditionalWrites + ", which only a restore test would find. " + overwriteFix
	case unlogged != "":
		return "binary log filters on " + r.opts.Node + " exclude schemas (" + unlogged + "), so a restore has only the backup's state of those. " +
			"Fix: remove binlog_do_db and binlog_ignore_db"
	case r.self.LogFormat == "STATEMENT":
		return "binlog_format is STATEMENT on " + r.opts.Node + ", so statements that are not deterministic may restore to other rows. Fix: use ROW"
	case r.now.Sub(r.temporaryTablesAt) < caveatPeriod:
		return "the binary log has statements that use temporary tables, so a restore fails if its backup was taken while one existed. Fix: use binlog_format=ROW"
	}
	return ""
}
