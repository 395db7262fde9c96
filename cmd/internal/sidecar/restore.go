package sidecar

import (
	"context"
	"errors"

	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Restore plans the return of the whole cluster to a backup, through this node. It also starts that, unless the request is
// only for the plan.
func (d *daemon) Restore(ctx context.Context, req admin.RestoreRequest, by string) (admin.RestorePlan, error) {
	if err := d.validateRebuild(admin.RebuildRequest{Override: req.Override}); err != nil {
		return admin.RestorePlan{}, err
	}
	summary, err := d.keeper.FindDataToRestore(ctx, req)
	if err != nil {
		return admin.RestorePlan{}, err
	}

	policyReq := policy.RebuildRequest{Kind: state.KindRestore, Manual: true, Restore: &summary, Override: req.Override}
	decision, plan := d.loop.Evaluate(ctx, policyReq)
	response := admin.NewRestorePlan(d.cfg.Cluster.Name, d.cfg.Node.Name, summary, d.gossip.View(), d.raft.State(), d.maxReportAge())
	response.Guards = decision.Guards
	switch {
	case req.DryRun:
		return response, nil
	case !decision.WouldAct:
		return response, admin.Refuse(model.Failing(decision.Guards))
	}

	record, err := d.healer.Begin(ctx, watchdog.RebuildPlan{
		By:             by,
		Decision:       decision,
		BackupRef:      req.Backup,
		Identity:       req.Identity,
		RebuildRequest: plan.RebuildRequest,
	})
	if refusal, ok := errors.AsType[*model.Refusal](err); ok {
		return response, explainLeaseRefusal(decision, refusal, policyReq.GuardHint(refusal.Guard, d.cfg.Node.Name))
	}
	response.ID, response.Token = record.ID, record.Token
	return response, err
}

// cancelRestore aborts a restore that is recorded in Raft. If its node has already stopped mysqld, it learns that when it
// asks to be promoted, and puts its old data back.
func (d *daemon) cancelRestore(ctx context.Context, id, by string) (admin.CancelResponse, error) {
	if err := d.raft.CancelRestore(ctx, id, by); err != nil {
		return admin.CancelResponse{}, err
	}
	if running := d.healer.Running(); running != nil && running.ID == id {
		_, _ = d.healer.Cancel(by) // spares the swap, unless it is too late for that
	}
	return admin.CancelResponse{InProgress: new(true), ID: id, Restore: true}, nil
}
