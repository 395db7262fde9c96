package sidecar

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/healing/backup"
	"resilver/healing/node/datadir"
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
	summary, err := d.findDataToRestore(ctx, req)
	if err != nil {
		return admin.RestorePlan{}, err
	}

	policyReq := policy.RebuildRequest{Kind: state.KindRestore, Manual: true, Restore: &summary, Override: req.Override}
	decision, plan := d.loop.Evaluate(ctx, policyReq)
	response := d.describeRestore(summary, decision)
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

// holdBackupsBeforeRestores marks in the store that the last backup before each restore stays. It runs before every expiry,
// so a store that was unreachable during the restore, or is local to this node, loses nothing.
func (s *Sidecar) holdBackupsBeforeRestores(ctx context.Context, repo *backup.Repository) error {
	restore := s.raft.State().Restore
	if restore == nil {
		return nil
	}
	backups, err := repo.List(ctx)
	for _, b := range backups {
		if slices.Contains(restore.KeptBackups, b.ID) {
			err = errors.Join(err, b.Hold(ctx, "the last backup before a restore"))
		}
	}
	return err
}

// findDataToRestore returns the backup that the request names, or the backup and the replay that reach its target.
func (d *daemon) findDataToRestore(ctx context.Context, req admin.RestoreRequest) (model.BackupSummary, error) {
	if req.Target == nil && req.Confirmed == nil {
		return d.findBackupToRestore(ctx, req.Backup)
	}
	cfg := d.currentConfig().Backup
	if cfg.Store == "" {
		return model.BackupSummary{}, admin.UsageErrorf("backup.store is not set: set it to the store with the binary log archive in %s, and run `resilver install`", d.configPath())
	}
	repo, err := backup.Open(cfg)
	if err != nil {
		return model.BackupSummary{}, err
	}

	var rec *backup.Recovery
	replay, evidence := req.Confirmed, d.backupEvidence()
	if replay != nil {
		rec, err = repo.PlanAgain(ctx, req.Backup, *replay)
	} else if request, invalid := backup.RecoveryRequestFor(*req.Target, d.cfg.Cluster.Name, req.Backup); invalid != nil {
		return model.BackupSummary{}, admin.UsageErrorf("%v", invalid)
	} else {
		request.Evidence = evidence
		if rec, err = repo.PlanRecovery(ctx, request); err == nil {
			replay, err = rec.Summary(ctx, *req.Target)
		}
	}
	if err == nil {
		err = rec.Backup.CheckReadable(ctx)
	}

	switch {
	case errors.Is(err, backup.ErrUnreachable):
		return model.BackupSummary{}, admin.UsageErrorf("%v", err)
	case errors.Is(err, backup.ErrDamaged):
		return model.BackupSummary{}, fmt.Errorf("%w; the cluster keeps its data: choose another target or backup from `resilver backup list`", err)
	case err != nil:
		return model.BackupSummary{}, err
	}
	summary := rec.Backup.Judge(evidence).Summary()
	summary.Replay = replay
	return summary, nil
}

// findBackupToRestore returns the backup with this ID or path, if it can be read. A path must be in backup.dirs, because
// an operator need not be root, and must not make the sidecar use any other files as a datadir.
func (d *daemon) findBackupToRestore(ctx context.Context, ref string) (model.BackupSummary, error) {
	cfg := d.currentConfig().Backup
	if ref == "" || ref == "." {
		return model.BackupSummary{}, admin.UsageErrorf("name the backup to restore; `resilver backup list` shows the IDs")
	}
	if strings.Contains(ref, "/") {
		if _, err := datadir.ResolveBackupDir(ref, cfg.Dirs); err != nil {
			return model.BackupSummary{}, admin.UsageErrorf("%v; give the ID of a backup in backup.store, or a path in backup.dirs", err)
		}
	}

	b, err := backup.Find(ctx, cfg, ref)
	if errors.Is(err, backup.ErrNotFound) {
		return model.BackupSummary{}, admin.UsageErrorf("%v", err)
	}
	if err == nil {
		err = b.CheckReadable(ctx)
	}
	if errors.Is(err, backup.ErrDamaged) {
		return model.BackupSummary{}, fmt.Errorf("%w; the cluster keeps its data: choose another from `resilver backup list`", err)
	}
	if err != nil {
		return model.BackupSummary{}, err
	}
	return b.Judge(d.backupEvidence()).Summary(), nil
}

// describeRestore returns what restoring the backup through this node would do to the cluster.
func (d *daemon) describeRestore(b model.BackupSummary, decision model.Decision) admin.RestorePlan {
	view, cluster := d.gossip.View(), d.raft.State()
	plan := admin.RestorePlan{Cluster: d.cfg.Cluster.Name, Node: d.cfg.Node.Name, Backup: b, Guards: decision.Guards}
	plan.OtherCluster = b.Cluster != plan.Cluster || b.ClusterID != "" && b.ClusterID != cluster.ClusterID

	plan.Others = slices.DeleteFunc(cluster.DataNodes(), func(node string) bool { return node == plan.Node })
	for _, name := range plan.Others {
		if n := view.Nodes[name]; !n.Fresh(d.maxReportAge()) || !n.Reachable {
			plan.Unreachable = append(plan.Unreachable, name)
		}
	}

	if primary := cluster.Primary; primary != nil {
		plan.Primary = primary.Node
		plan.AwaitsReplica = primary.CommitsNeedReplica()
		// MariaDB's sequence numbers count transactions only within one history, and a restore starts another.
		countable := b.ClusterID == cluster.ClusterID && (cluster.Restore == nil || b.Taken.After(cluster.Restore.At.Time))
		if executed := view.Nodes[primary.Node].Executed; executed != "" && countable {
			plan.Discards = new(state.CountBeyond(executed, b.Restored()))
		}
	}
	return plan
}
