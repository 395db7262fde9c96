package sidecar

import (
	"context"
	"errors"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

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
			if parsed == nil || cfg.Store == "" {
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
	if d.currentConfig().Backup.Store == "" {
		return admin.RebuildResponse{}, admin.UsageErrorf("a restore test reads backup.store: set it in %s, and run `resilver install`; "+
			"to test a backup in another place, run `resilver restore PATH --to DIR --serve`", d.configPath())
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

	plan.By = req.By
	record, err := d.healer.Begin(ctx, plan)
	if refusal, ok := errors.AsType[*model.Refusal](err); ok {
		return admin.RebuildResponse{}, explainLeaseRefusal(decision, refusal, policyReq.GuardHint(refusal.Guard, d.cfg.Node.Name))
	}
	return admin.RebuildResponse{ID: record.ID, Token: record.Token}, err
}

// restoreTestRequest returns the request for a test that begins with the backup that a restore would use. Damage is no
// error here: the test is to find it again, and so to record a failure.
func (s *Sidecar) restoreTestRequest(ctx context.Context) (policy.RebuildRequest, error) {
	ctx, cancel := context.WithTimeout(ctx, storeListTimeout)
	defer cancel()

	evidence := s.backupEvidence()
	if evidence.ClusterID == "" { // the sidecar has only just started
		return policy.RebuildRequest{}, model.ErrNoQuorum
	}
	summary, err := s.planRestoreTest(ctx, s.currentConfig().Backup, evidence)
	if errors.Is(err, backup.ErrIdentity) {
		for inner := errors.Unwrap(err); errors.Unwrap(inner) != nil; inner = errors.Unwrap(err) {
			err = inner // which object was read is of no interest
		}
		err = &watchdog.MissingKeysError{Reason: err.Error()}
	}
	// Even a scheduled test is an operator's request, and changes no server. It therefore also runs in observe mode.
	return policy.RebuildRequest{Kind: state.KindRestoreTest, Manual: true, Restore: &summary}, err
}

func (s *Sidecar) planRestoreTest(ctx context.Context, cfg config.Backup, evidence model.BackupEvidence) (model.BackupSummary, error) {
	repo, err := s.backupStore.session.Reopen(cfg)
	if err != nil {
		return model.BackupSummary{}, err
	}
	return (&backup.Test{Repository: repo, Evidence: evidence}).Newest(ctx)
}
