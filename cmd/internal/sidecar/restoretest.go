package sidecar

import (
	"context"
	"errors"

	"resilver/config/secret"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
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
		Request: func(ctx context.Context) (policy.RebuildRequest, error) {
			return s.keeper.RestoreTestRequest(ctx, secret.Secret{})
		},
		State:  s.raft.State,
		Update: s.raft.UpdateBackups,
	}
}

// startRestoreTest carries out `resilver backup test`.
func (d *daemon) startRestoreTest(ctx context.Context, req admin.RebuildRequest) (admin.RebuildResponse, error) {
	if err := d.validateRebuild(req); err != nil {
		return admin.RebuildResponse{}, err
	}
	if d.currentConfig().Backup.Store == "" {
		return admin.RebuildResponse{}, admin.UsageErrorf("a restore test reads backup.store: %s; "+
			"to test a backup in another place, run `resilver restore PATH --to DIR --serve`", d.configOrigin().HowToSet("backup.store"))
	}

	policyReq, err := d.keeper.RestoreTestRequest(ctx, req.Identity)
	if missing, ok := errors.AsType[*watchdog.MissingKeysError](err); ok {
		return admin.RebuildResponse{}, admin.Refuse([]model.Guard{{ID: "encryption", Verdict: model.Fail, Value: "no identity", Want: "an age identity",
			Reason: "not tested: " + missing.Reason, Hint: "run `resilver backup test --identity FILE` with the private key of one of backup.age.recipients"}})
	}
	if err != nil {
		return admin.RebuildResponse{}, err
	}

	policyReq.Override = req.Override
	decision, plan := d.loop.Evaluate(ctx, policyReq)
	if !decision.WouldAct {
		return admin.RebuildResponse{}, refuseManual(decision, policyReq)
	}

	plan.By, plan.Identity = req.By, req.Identity
	record, err := d.healer.Begin(ctx, plan)
	if refusal, ok := errors.AsType[*model.Refusal](err); ok {
		return admin.RebuildResponse{}, explainLeaseRefusal(decision, refusal, policyReq.GuardHint(refusal.Guard, d.cfg.Node.Name))
	}
	return admin.RebuildResponse{ID: record.ID, Token: record.Token}, err
}
