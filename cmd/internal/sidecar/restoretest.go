package sidecar

import (
	"context"
	"errors"
	"io"
	"slices"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// errNoWindow means that there is nothing for a restore test to restore.
var errNoWindow = errors.New("the binary log archive has no restorable window yet; see `resilver status`")

// newTestScheduler returns the component that runs the restore tests of backup.test_schedule.
func (s *Sidecar) newTestScheduler(starter watchdog.Starter) *watchdog.TestScheduler {
	var cron string
	var parsed watchdog.Schedule
	return &watchdog.TestScheduler{
		Starter: starter,
		Node:    s.cfg.Node.Name,
		Schedule: func() (string, watchdog.Schedule) {
			cfg := s.currentConfig().Backup
			if cfg.TestSchedule != cron {
				cron = cfg.TestSchedule
				parsed, _ = cfg.TestCronSchedule() // package config has already rejected an invalid schedule
			}
			if parsed == nil || !cfg.ArchiveBinlogs {
				return "", nil
			}
			return cron, parsed
		},
		Request: s.restoreTestRequest,
		State:   s.raft.State,
		Update:  s.raft.UpdateBackups,
	}
}

// startRestoreTest carries out `resilver backup test`.
func (d *daemon) startRestoreTest(ctx context.Context, req admin.RebuildRequest) (admin.RebuildResponse, error) {
	if err := d.validateRebuild(req); err != nil {
		return admin.RebuildResponse{}, err
	}
	if !d.currentConfig().Backup.ArchiveBinlogs {
		return admin.RebuildResponse{}, admin.UsageErrorf("a restore test replays the binary log archive: set backup.archive_binlogs in %s, "+
			"and run `systemctl reload resilver`; to test a backup alone, run `resilver restore --to DIR --serve`", d.configPath())
	}

	policyReq, err := d.restoreTestRequest(ctx)
	if missing, ok := errors.AsType[*watchdog.MissingKeysError](err); ok {
		return admin.RebuildResponse{}, admin.Refuse([]model.Guard{{ID: "encryption", Verdict: model.Fail, Value: "no identity", Want: "an age identity",
			Reason: "not tested: " + missing.Reason, Hint: "run `resilver backup test` on a replica that has backup.age.identity_file"}})
	}
	if err != nil {
		return admin.RebuildResponse{}, err
	}

	policyReq.Override = req.Override
	decision, plan := d.loop.Evaluate(ctx, policyReq)
	if !decision.WouldAct {
		return admin.RebuildResponse{}, refuseManual(decision, policyReq)
	}

	plan.Trigger, plan.By = state.TriggerRestoreTest, req.By
	record, err := d.healer.Begin(ctx, plan)
	if refusal, ok := errors.AsType[*model.Refusal](err); ok {
		return admin.RebuildResponse{}, explainLeaseRefusal(decision, refusal, policyReq.GuardHint(refusal.Guard, d.cfg.Node.Name))
	}
	return admin.RebuildResponse{ID: record.ID, Token: record.Token}, err
}

// restoreTestRequest returns the request for a test of the current timeline's restorable window. Damage is no error here:
// the test is to find it again, and so to record a failure.
func (s *Sidecar) restoreTestRequest(ctx context.Context) (policy.RebuildRequest, error) {
	ctx, cancel := context.WithTimeout(ctx, storeListTimeout)
	defer cancel()

	clusterID := s.raft.State().ClusterID
	if clusterID == "" { // the sidecar has only just started
		return policy.RebuildRequest{}, model.ErrNoQuorum
	}
	summary, err := planRestoreTest(ctx, s.currentConfig().Backup, clusterID)
	if errors.Is(err, backup.ErrIdentity) {
		for inner := errors.Unwrap(err); errors.Unwrap(inner) != nil; inner = errors.Unwrap(err) {
			err = inner // which object was read is of no interest
		}
		err = &watchdog.MissingKeysError{Reason: err.Error()}
	}
	// Even a scheduled test is an operator's request, and changes no server. It therefore also runs in observe mode.
	return policy.RebuildRequest{Manual: true, Drill: true, Restore: &summary}, err
}

func planRestoreTest(ctx context.Context, cfg config.Backup, clusterID string) (summary model.BackupSummary, err error) {
	repo, err := backup.Open(cfg)
	if err != nil {
		return summary, err
	}
	timelines, err := repo.Timelines(ctx)
	if err != nil {
		return summary, err
	}
	timelines = slices.DeleteFunc(timelines, func(t *backup.Timeline) bool { return t.ClusterID != clusterID })
	if len(timelines) == 0 {
		return summary, errNoWindow
	}

	timeline := timelines[len(timelines)-1]
	b, err := backupToTest(ctx, timeline)
	if err != nil {
		return summary, err
	}
	// The recipients may have changed since the backup.
	for _, err := range []error{b.CheckReadable(ctx), timeline.Read(ctx, timeline.Last, func(io.Reader) error { return nil })} {
		if err != nil && !errors.Is(err, backup.ErrDamaged) {
			return summary, err
		}
	}

	summary = summarizeBackup(b)
	rec, err := repo.PlanRecovery(ctx, backup.RecoveryRequest{Backup: b.ID})
	if err == nil {
		summary.Replay, err = rec.Summary(ctx, model.RestoreTarget{})
	}
	if errors.Is(err, backup.ErrDamaged) {
		summary.Replay, err = &model.Replay{}, nil
	}
	return summary, err
}

// backupToTest returns the oldest backup of the timeline's restorable window. If damage has left no window, it returns a
// backup from which a restore then fails.
func backupToTest(ctx context.Context, timeline *backup.Timeline) (*backup.Backup, error) {
	window, err := timeline.Window(ctx)
	backups := timeline.Backups()
	switch {
	case window.Oldest != nil:
		return window.Oldest, nil
	case err != nil && !errors.Is(err, backup.ErrDamaged):
		return nil, err
	case len(backups) == 0, err == nil && window.Broken == nil:
		return nil, errNoWindow
	}
	return backups[0], nil
}
