package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/backup"
	"resilver/healing/backup/store"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/stall"
)

const (
	// uploadStallTimeout is how long an upload to backup.store may make no progress.
	uploadStallTimeout = 10 * time.Minute
	// uploadRecoveryTimeout limits the clean-up after a crash. A later backup removes what remains.
	uploadRecoveryTimeout = time.Minute
)

// errBackupKilled is the outcome of a backup into backup.store whose sidecar died. Unlike errSidecarDied it is a
// failure, so that monitoring reports it.
var errBackupKilled = errors.New("the sidecar was killed or crashed before the backup was complete")

// keepStep returns the last step of a backup, which saves the clone.
func (r *Rebuild) keepStep() step {
	if r.journal.Record.Store != nil {
		return step{name: state.StepKeep, deadline: uploadStallTimeout, run: (*Rebuild).upload}
	}
	return step{name: state.StepKeep, deadline: time.Hour, run: (*Rebuild).saveBackup}
}

// upload saves the validated clone in backup.store. It first releases the rebuild lease, because an upload can take
// hours and needs no other node.
func (r *Rebuild) upload(ctx context.Context) error {
	if err := r.checkBackupPossible(); err != nil {
		return err
	}
	repo, err := backup.Open(r.opts.BackupConfig)
	if err != nil {
		return err
	}
	if err := r.staging.ExcludeFromBackup(r.journal.Staged, r.backupExclusions()); err != nil {
		return err
	}

	manifest := r.newManifest(ctx)
	r.releaseLeaseForUpload(ctx)
	r.opts.Failpoint("keep.released")

	defer r.opts.UseAllCores()()
	saved, err := repo.Save(store.OutlastOutages(ctx), r.journal.Staged.Path, manifest, r.uploadReporter(ctx))
	if err != nil {
		return err
	}
	r.opts.Failpoint("keep.written")
	return r.recordUpload(saved)
}

// releaseLeaseForUpload releases the rebuild lease without an outcome; see [model.StoreBackup.Uploading]. If that fails,
// the lease expires.
func (r *Rebuild) releaseLeaseForUpload(ctx context.Context) {
	rec := r.CurrentRecord()
	rec.Store = new(*rec.Store)
	rec.Store.Uploading = true
	rec.Outcome, rec.Expired, rec.Steps = model.Cancelled, true, nil
	rec.Error = rec.Node + " has not reported the end of its upload"

	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if err := r.lease.Release(ctx, rec); err != nil {
		r.log.Warn("cannot release the rebuild lease before the upload; it will expire", "error", err)
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.lease = nil // the settle step reports the outcome by token
}

// uploadReporter returns the function that shows the upload's progress and extends the step's deadline.
func (r *Rebuild) uploadReporter(ctx context.Context) func(done, total int64) {
	halfway := false
	return func(done, total int64) {
		r.mu.Lock()
		advanced := done != r.uploaded.rate.done
		r.uploaded.total = total
		r.uploaded.rate.add(time.Now(), done)
		r.mu.Unlock()

		stall.Report(ctx, stall.Status{Advanced: advanced})
		if !halfway && done >= total/2 {
			halfway = true
			r.opts.Failpoint("keep.uploading")
		}
	}
}

// uploadProgress counts the uncompressed bytes of an upload.
type uploadProgress struct {
	total int64 // 0 until the upload begins
	rate  rateMeter
}

// describe makes p show the upload in place of the clone.
func (u *uploadProgress) describe(p *state.Progress, now time.Time) {
	p.Bytes, p.BytesTotal, p.Rate = u.rate.done, u.total, u.rate.perSecond(now)
	if idle := u.rate.idleFor(now); idle >= meterWindow {
		p.WaitingFor = fmt.Sprintf("the store has accepted no data for %s", idle.Round(time.Second))
	} else if p.Rate > 0 {
		p.ETASeconds = new(float64(p.BytesTotal-p.Bytes) / p.Rate)
	}
}

// recordUpload journals that the backup is complete.
func (r *Rebuild) recordUpload(saved *backup.Backup) error {
	r.log.Info("backup saved", "path", saved.Location())
	return r.updateJournal(func(j *journal.Journal) {
		j.Record.Backup = saved.Location()
		j.Record.Store = new(*j.Record.Store)
		j.Record.Store.Taken = saved.Taken
	})
}

// recoverUpload returns the outcome of a backup into backup.store that a crash has interrupted, and removes what an
// unfinished upload has left. The backup has passed if its manifest was written.
func (r *Rebuild) recoverUpload() error {
	killed := fmt.Errorf("%s: %w", r.journal.Step, errBackupKilled)
	if !r.journal.At(state.StepKeep) {
		return killed
	}

	ctx, cancel := context.WithTimeout(r.ctx, uploadRecoveryTimeout)
	defer cancel()
	var saved *backup.Backup
	repo, err := backup.Open(r.opts.BackupConfig)
	if err == nil {
		saved, err = repo.RecoverUpload(ctx, r.ID())
	}
	if err != nil {
		r.log.Warn("cannot clean up the interrupted upload; a later backup will", "error", err)
	}
	if saved == nil {
		return killed
	}
	return r.recordUpload(saved)
}

// isUploading reports whether the rebuild is a backup that is being uploaded, and so needs no other node any more.
func (r *Rebuild) isUploading() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.journal.Record.Store != nil && r.journal.At(state.StepKeep)
}

// YieldUpload cancels the rebuild and returns true if it is a backup that is being uploaded. reason names the work that
// takes precedence.
func (r *Rebuild) YieldUpload(reason string) bool {
	if !r.isUploading() {
		return false
	}
	r.cancel(outcomef(errCancelled, "upload cancelled for higher-priority work: %s", reason))
	return true
}
