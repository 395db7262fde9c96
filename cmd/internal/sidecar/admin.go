package sidecar

import (
	"context"
	"errors"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// daemon implements the admin API and the HTTP endpoints of a data node.
type daemon struct{ *Sidecar }

// Plan evaluates all safety checks against newly gathered data, and returns what the sidecar would do now. The request
// may instead name a manual operation: a rollback, a rebuild that wipes the datadir first, the first clone of an empty
// server, or a rejoin as a replica. The plan then says whether that operation could run. A node that has already
// rejoined gets the ordinary plan instead of a rejoin plan.
func (d *daemon) Plan(ctx context.Context, req admin.PlanRequest) (admin.Plan, error) {
	rebuildReq := policy.RebuildRequest{
		Manual:    req.Rollback || req.WipeFirst || req.Provision || req.Rejoin,
		WipeFirst: req.WipeFirst,
		Rejoin:    req.Rejoin,
		Archive:   req.Rejoin,
	}
	switch {
	case req.Rollback:
		rebuildReq.Kind = state.KindRollback
	case req.Provision:
		rebuildReq.Kind = state.KindProvision
	}
	// Tables, accounts and other SQL objects that only this node has block a rollback and a wipe-first rebuild. Those
	// two therefore need a current listing of the objects. For other plans, a recent listing is enough.
	if !req.Rollback && !req.WipeFirst {
		rebuildReq.Listings = policy.ListingsRecent
	}

	decision, _ := d.loop.Evaluate(ctx, rebuildReq)
	if req.Rejoin && d.alreadyRejoinedTo(decision) != "" {
		return d.Plan(ctx, admin.PlanRequest{})
	}

	diagnosis := d.loop.Diagnosis()
	estimate := admin.EstimateRebuild(d.raft.State().History, decision.Bytes, req.WipeFirst)
	return admin.NewPlan(d.cfg.Node.Name, diagnosis, decision, estimate), nil
}

// Rebuild starts a manual rebuild, drill (test rebuild) or backup of this node. The safety checks of an automatic
// rebuild apply, but the operator can override some of them individually. A rollback has its own safety checks.
func (d *daemon) Rebuild(ctx context.Context, req admin.RebuildRequest) (admin.RebuildResponse, error) {
	if req.Trigger == state.TriggerRestoreTest {
		return d.startRestoreTest(ctx, req)
	}
	if !req.Provision { // that request repeats by itself
		d.refusedLogins.Forget()
	}
	response, err := d.startRebuild(ctx, req)
	if req.Provision {
		d.installer.RecordResult(err)
	}
	return response, err
}

// startRebuild validates an operator's request, evaluates the safety checks and, if they pass, starts the rebuild. If
// the node only needs another replication source, it repoints the node instead. If the request is to rejoin as a
// replica, and the node already replicates from the primary, it returns a usage error.
func (d *daemon) startRebuild(ctx context.Context, req admin.RebuildRequest) (admin.RebuildResponse, error) {
	if err := d.validateRebuild(req); err != nil {
		return admin.RebuildResponse{}, err
	}
	backupDir, err := d.keeper.CheckDestination(ctx, d.currentConfig().Backup, req)
	if err != nil {
		return admin.RebuildResponse{}, err
	}

	if req.Trigger == state.TriggerBackup && backupDir == "" {
		if err := d.keeper.CheckPlaintext(ctx, d.currentConfig().Backup); err != nil {
			return admin.RebuildResponse{}, admin.UsageErrorf("%v", err)
		}
	}

	policyReq := manualRebuildRequest(req, backupDir)
	decision, plan := d.loop.Evaluate(ctx, policyReq)
	primary := d.alreadyRejoinedTo(decision)
	if req.Rejoin && primary != "" {
		return admin.RebuildResponse{}, admin.UsageErrorf("this node already replicates from the primary %s; if it is unhealthy, `resilver plan` says why", primary)
	}
	if !decision.WouldAct {
		return admin.RebuildResponse{}, refuseManual(decision, policyReq)
	}

	plan.By = d.installer.Requester(req)
	if plan.Kind == state.KindBackup && backupDir == "" {
		plan.Store = &model.StoreBackup{}
	}
	if decision.Remedy == state.RemedyRepoint {
		return admin.RebuildResponse{Donor: plan.Primary, Method: string(state.RemedyRepoint)}, d.loop.Repoint(ctx, plan)
	}

	record, err := d.healer.Begin(ctx, plan)
	if refusal, ok := errors.AsType[*model.Refusal](err); ok {
		return admin.RebuildResponse{}, explainLeaseRefusal(decision, refusal, policyReq.GuardHint(refusal.Guard, d.cfg.Node.Name))
	}
	if err != nil {
		return admin.RebuildResponse{}, err
	}

	response := admin.RebuildResponse{
		ID:              record.ID,
		Donor:           record.Donor,
		Method:          record.Method,
		Token:           record.Token,
		UsesPendingCopy: decision.PendingCopyID != "",
	}
	if decision.Flashback {
		response.Donor = plan.Primary
		response.Method = model.MethodFlashback
	}
	return response, nil
}

// refuseManual returns the error for an operator's request whose safety checks have failed.
func refuseManual(decision model.Decision, req policy.RebuildRequest) error {
	failing := model.Failing(decision.Guards)
	if i := slices.IndexFunc(failing, func(g model.Guard) bool { return g.ID == "not-primary" }); i >= 0 && !req.Kind.ChangesServer() {
		failing[i].Hint = "run `" + req.QuotedCommand() + "` on a replica"
	}
	return admin.Refuse(failing)
}

// validateRebuild returns a usage error if the request names an invalid clone method, safety check or donor.
func (d *daemon) validateRebuild(req admin.RebuildRequest) error {
	if !slices.Contains([]string{"", "auto", "clone", "mariabackup", "xtrabackup"}, req.Method) {
		return admin.UsageErrorf("unknown method %q; use clone, mariabackup or xtrabackup", req.Method)
	}

	for _, id := range req.Override {
		if !slices.Contains(policy.GuardIDs(), id) {
			return admin.UsageErrorf("unknown safety check %q; `resilver plan` lists them", id)
		}
		if !slices.Contains(policy.OverridableGuardIDs(), id) {
			return admin.UsageErrorf("safety check %s cannot be overridden; these can: %s",
				id, strings.Join(policy.OverridableGuardIDs(), ", "))
		}
	}

	if reason := policy.InvalidDonorReason(d.gossip.View(), req.From); reason != "" {
		return admin.UsageErrorf("--from %s", reason)
	}
	return nil
}

// manualRebuildRequest converts an operator's request into the form that package policy evaluates.
func manualRebuildRequest(req admin.RebuildRequest, backupDir string) policy.RebuildRequest {
	converted := policy.RebuildRequest{
		Kind:      state.KindOf(req.Trigger, req.Provision),
		Manual:    true,
		From:      req.From,
		Method:    req.Method,
		Override:  req.Override,
		WipeFirst: req.WipeFirst,
		Rejoin:    req.Rejoin,
		Archive:   req.Rejoin,
		BackupTo:  backupDir,
	}
	if req.Method == "auto" {
		converted.Method = ""
	}
	return converted
}

func (d *daemon) alreadyRejoinedTo(decision model.Decision) string {
	return policy.AlreadyRejoinedTo(decision, d.latest.Observation(), d.latest.State(), d.gossip.View(), d.maxReportAge())
}

// explainLeaseRefusal returns the error to show to an operator when the Raft leader has refused the rebuild lease.
// refusal.Guard is the ID of the safety check that failed on the leader. The same check has passed locally, and is
// normally in decision.Guards. The error shows that check as failed, so the operator sees what it requires and whether
// it can be overridden. If decision.Guards lacks the check, refusal is returned unchanged.
func explainLeaseRefusal(decision model.Decision, refusal *model.Refusal, hint string) error {
	i := slices.IndexFunc(decision.Guards, func(g model.Guard) bool { return g.ID == refusal.Guard })
	if i < 0 {
		return refusal
	}

	guard := decision.Guards[i]
	guard.Verdict = model.Fail
	guard.Reason = refusal.Reason
	guard.Hint = hint
	return admin.Refuse([]model.Guard{guard})
}

// Cancel cancels this node's restart, or its rebuild if that has not yet stopped mysqld. The response says which of the
// two it cancelled. A restore that stops the cluster's writes comes first, on whichever node it runs.
func (d *daemon) Cancel(ctx context.Context, by string) (admin.CancelResponse, error) {
	if step := d.raft.Primary().Restoring(); step != nil {
		return d.cancelRestore(ctx, step.ID, by)
	}
	if id := d.restarts.Cancel(by); id != "" {
		return admin.CancelResponse{InProgress: new(true), ID: id, Restart: true}, nil
	}
	id, err := d.healer.Cancel(by)
	return admin.CancelResponse{InProgress: new(id != ""), ID: id}, err
}

// Serving returns the latest state from which the health checks decide whether clients may be sent to this node.
func (d *daemon) Serving() state.Serving { return d.loop.Serving() }
