package sidecar

import (
	"context"
	"errors"
	"slices"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// daemon answers the admin socket.
type daemon struct{ *Sidecar }

// Plan asks everything anew and says what would be done now, or whether an
// operator's rollback, or rebuild that wipes first or provisions, could.
func (d *daemon) Plan(ctx context.Context, w admin.PlanRequest) (admin.Plan, error) {
	req := policy.RebuildRequest{Manual: w.Rollback || w.WipeFirst || w.Provision || w.Rejoin,
		Rollback: w.Rollback, WipeFirst: w.WipeFirst, Provision: w.Provision, Rejoin: w.Rejoin, Archive: w.Rejoin}
	if !w.Rollback && !w.WipeFirst { // local objects block these two, so their list must be current
		req.Listings = policy.ListingsRecent
	}
	decision, _ := d.loop.Evaluate(ctx, req)
	if w.Rejoin && d.alreadyRejoinedTo(decision) != "" {
		return d.Plan(ctx, admin.PlanRequest{})
	}
	return admin.PlanOf(d.cfg.Node.Name, d.loop.Diagnosis(), decision, estimateRebuild(d.raft.State().History, decision.Bytes, w.WipeFirst)), nil
}

// estimateRebuild goes by what this cluster has seen last: the copy by a rebuild that healed or a
// drill that passed, the outage by a rebuild that did not wipe first. One that does is away
// for as long as it copies, too.
func estimateRebuild(history []model.Record, bytes int64, wipes bool) admin.Estimate {
	var e admin.Estimate
	if bytes > 0 {
		e.Bytes = &bytes
	}
	for _, r := range history {
		wiped := slices.ContainsFunc(r.Steps, func(s model.StepTime) bool { return s.Name == state.StepWipe })
		if r.Outcome == model.Healed && !wiped && e.OutageSeconds == nil {
			e.OutageSeconds = r.OutageSeconds
		}
		if (r.Outcome == model.Healed || r.Outcome == model.Passed) && e.CopySeconds == nil && e.Bytes != nil {
			e.CopySeconds = estimateCopySeconds(r, *e.Bytes)
		}
	}
	switch {
	case wipes && e.CopySeconds != nil && e.OutageSeconds != nil:
		e.OutageSeconds = new(*e.CopySeconds + *e.OutageSeconds)
	case wipes:
		e.OutageSeconds = e.CopySeconds
	}
	return e
}

// estimateCopySeconds is how long bytes take at the rate of that rebuild's copy; nil
// where it tells none.
func estimateCopySeconds(r model.Record, bytes int64) *float64 {
	for _, s := range r.Steps {
		if s.Name == state.StepStage && s.Seconds > 0 && r.Bytes > 0 {
			seconds := float64(bytes) / (float64(r.Bytes) / s.Seconds)
			return &seconds
		}
	}
	return nil
}

// Rebuild is an operator's rebuild of this node, or a drill or backup: by the same
// guards, which can be overridden one by one where that is allowed at all. A
// rollback has guards of its own.
func (d *daemon) Rebuild(ctx context.Context, r admin.RebuildRequest) (admin.RebuildResponse, error) {
	answer, err := d.startRebuild(ctx, r)
	if r.Provision {
		d.recordProvisionBlocker(err)
	}
	return answer, err
}

func (d *daemon) startRebuild(ctx context.Context, r admin.RebuildRequest) (admin.RebuildResponse, error) {
	if r.Method != "" && r.Method != "auto" && !slices.Contains([]string{"clone", "mariabackup", "xtrabackup"}, r.Method) {
		return admin.RebuildResponse{}, admin.Usage("unknown method %q; use clone, mariabackup or xtrabackup", r.Method)
	}
	for _, id := range r.Override {
		if !slices.Contains(policy.GuardIDs(), id) {
			return admin.RebuildResponse{}, admin.Usage("unknown safety check %q; `resilver plan` lists them", id)
		}
		if !slices.Contains(policy.OverridableGuardIDs(), id) {
			return admin.RebuildResponse{}, admin.Usage("safety check %s cannot be overridden; these can: %s", id, strings.Join(policy.OverridableGuardIDs(), ", "))
		}
	}
	if wrong := policy.InvalidDonorReason(d.gossip.View(), r.From); wrong != "" {
		return admin.RebuildResponse{}, admin.Usage("--from %s", wrong)
	}
	into, err := d.resolveBackupDir(r)
	if err != nil {
		return admin.RebuildResponse{}, err
	}
	wish := policy.RebuildRequest{Manual: true, Drill: state.IsDrill(r.Trigger), Rollback: r.Trigger == state.TriggerRollback, From: r.From, Method: r.Method, Override: r.Override,
		WipeFirst: r.WipeFirst, Provision: r.Provision, Rejoin: r.Rejoin, Archive: r.Rejoin, BackupTo: into}
	if r.Method == "auto" {
		wish.Method = ""
	}
	decision, order := d.loop.Evaluate(ctx, wish)
	if primary := d.alreadyRejoinedTo(decision); r.Rejoin && primary != "" {
		return admin.RebuildResponse{}, admin.Usage("this node already replicates from the primary %s; if it is unhealthy, `resilver plan` says why", primary)
	}
	if !decision.WouldAct {
		return admin.RebuildResponse{}, admin.Refuse(model.Failing(decision.Guards))
	}
	order.Trigger, order.By, order.BackupDir = r.Trigger, d.rebuildRequester(r), into
	if decision.Remedy == state.RemedyRepoint {
		return admin.RebuildResponse{Donor: order.Primary, Method: string(state.RemedyRepoint)}, d.loop.Repoint(ctx, order)
	}
	rec, err := d.healer.Begin(ctx, order)
	if refusal, is := errors.AsType[*model.Refusal](err); is {
		return admin.RebuildResponse{}, leaseRefusal(decision, refusal, wish.GuardHint(refusal.Guard, d.cfg.Node.Name))
	}
	if err != nil {
		return admin.RebuildResponse{}, err
	}
	answer := admin.RebuildResponse{ID: rec.ID, Donor: rec.Donor, Method: rec.Method, Token: rec.Token, UsesPendingCopy: decision.PendingCopyID != ""}
	if decision.Flashback {
		answer.Donor, answer.Method = order.Primary, model.MethodFlashback
	}
	return answer, nil
}

// alreadyRejoinedTo is the primary, where this node follows that and has nothing of its own, so that it
// need not rejoin; else empty. The decision has just looked for such transactions, which the
// node's state knows only from the next census on.
func (d *daemon) alreadyRejoinedTo(decision model.Decision) string {
	obs, is, view := d.lastObservation(), d.loop.State(), d.gossip.View()
	src, s := obs.Source(), state.RoleOf(view, d.cfg.Node.Name, d.maxReportAge())
	own := decision.HasErrant || is.Has(state.ErrantTransactions) || is.Has(state.StoppedByErrant)
	if is.Escalation.RepointTo == "" && !own && src != nil && s.Role == state.RoleReplica && src.UUID == view.Nodes[s.Primary].ServerUUID {
		return s.Primary
	}
	return ""
}

// resolveBackupDir is where a backup is left: a directory that backup.dirs allows.
func (d *daemon) resolveBackupDir(r admin.RebuildRequest) (string, error) {
	if r.Trigger != state.TriggerBackup {
		return "", nil
	}
	if len(d.cfg.Backup.Dirs) == 0 {
		return "", admin.Usage("no backup directory is configured: add one to backup.dirs, and run `systemctl reload resilver`")
	}
	into, err := datadir.ResolveBackupDir(r.To, d.cfg.Backup.Dirs)
	if err != nil {
		return "", admin.Usage("--to: %v; it must be an existing directory in backup.dirs that is not world-writable", err)
	}
	return into.Path, nil
}

// leaseRefusal is a refusal that came after every guard had passed, told as that
// guard's: what it wants, and whether it may be overridden.
func leaseRefusal(d model.Decision, no *model.Refusal, hint string) error {
	i := slices.IndexFunc(d.Guards, func(g model.Guard) bool { return g.ID == no.Guard })
	if i < 0 {
		return no
	}
	g := d.Guards[i]
	g.Verdict, g.Reason, g.Hint = model.Fail, no.Reason, hint
	return admin.Refuse([]model.Guard{g})
}

// Cancel ends this node's restart, or its rebuild before the stop, and says which.
func (d *daemon) Cancel(_ context.Context, by string) (admin.CancelResponse, error) {
	if id := d.restarts.Cancel(by); id != "" {
		return admin.CancelResponse{InProgress: new(true), ID: id, Restart: true}, nil
	}
	id, err := d.healer.Cancel(by)
	return admin.CancelResponse{InProgress: new(id != ""), ID: id}, err
}

// Serving is what is known now of whether clients may be sent to this node.
func (d *daemon) Serving() state.Serving { return d.loop.Serving() }
