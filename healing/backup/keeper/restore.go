package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/backup"
	"resilver/healing/node/datadir"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// FindDataToRestore returns the backup that the request names, or the backup and the replay that reach its target.
func (k *Keeper) FindDataToRestore(ctx context.Context, req admin.RestoreRequest) (summary model.BackupSummary, err error) {
	cfg := k.opts.Config().WithIdentity(req.Identity)
	if req.Target == nil && req.Confirmed == nil {
		summary, err = k.findBackupToRestore(ctx, cfg, req.Backup)
	} else {
		summary, err = k.findReplay(ctx, cfg, req)
	}
	if unseen := whyIdentityIsUnseen(cfg); errors.Is(err, backup.ErrIdentity) && unseen != "" {
		err = fmt.Errorf("%w: %s; pass the file with --identity FILE instead", backup.ErrIdentity, unseen)
	}
	return summary, err
}

// whyIdentityIsUnseen explains a backup.age.identity_file that does not exist for this process, or returns "". Its unit
// hides some directories.
func whyIdentityIsUnseen(cfg config.Backup) string {
	if cfg.Age.IdentityFile == "" || !cfg.Age.Identity.IsZero() {
		return ""
	}
	if _, err := os.Stat(cfg.Age.IdentityFile); err == nil {
		return ""
	}
	return "the sidecar cannot see backup.age.identity_file " + cfg.Age.IdentityFile + ": it is missing, or in a home directory or /tmp"
}

// findReplay returns the backup and the replay that reach the request's target.
func (k *Keeper) findReplay(ctx context.Context, cfg config.Backup, req admin.RestoreRequest) (model.BackupSummary, error) {
	if cfg.Store == "" {
		return model.BackupSummary{}, admin.UsageErrorf("backup.store is not set, and must name the store with the binary log archive: %s",
			k.opts.Origin.HowToSet("backup.store"))
	}
	repo, err := backup.Open(cfg)
	if err != nil {
		return model.BackupSummary{}, err
	}

	var rec *backup.Recovery
	replay, evidence := req.Confirmed, k.Evidence()
	if replay != nil {
		rec, err = repo.PlanAgain(ctx, req.Backup, *replay)
	} else if request, invalid := backup.RecoveryRequestFor(*req.Target, k.opts.Cluster, req.Backup); invalid != nil {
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
func (k *Keeper) findBackupToRestore(ctx context.Context, cfg config.Backup, ref string) (model.BackupSummary, error) {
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
	return b.Judge(k.Evidence()).Summary(), nil
}

// RestoreTestRequest returns the request for a test that begins with the backup that a restore would use. Damage is no
// error here: the test is to find it again, and so to record a failure. identity is zero unless an operator has supplied one.
func (k *Keeper) RestoreTestRequest(ctx context.Context, identity secret.Secret) (policy.RebuildRequest, error) {
	ctx, cancel := context.WithTimeout(ctx, storeListTimeout)
	defer cancel()

	evidence := k.Evidence()
	if evidence.ClusterID == "" { // the sidecar has only just started
		return policy.RebuildRequest{}, model.ErrNoQuorum
	}
	cfg := k.opts.Config().WithIdentity(identity)
	summary, err := k.planRestoreTest(ctx, cfg, evidence)
	if errors.Is(err, backup.ErrIdentity) {
		err = &watchdog.MissingKeysError{Reason: whyCannotDecrypt(cfg, err)}
	}
	// Even a scheduled test is an operator's request, and changes no server. It therefore also runs in observe mode.
	return policy.RebuildRequest{Kind: state.KindRestoreTest, Manual: true, Restore: &summary}, err
}

// whyCannotDecrypt explains err, which is [backup.ErrIdentity], for a restore test. To keep the identity off the nodes is
// no fault.
func whyCannotDecrypt(cfg config.Backup, err error) string {
	const byHand = "; to test a restore, run `resilver backup test --identity FILE` on a replica"
	if cfg.Age.IdentityFile == "" && cfg.Age.Identity.IsZero() {
		return "the age identity is kept elsewhere" + byHand
	}
	if unseen := whyIdentityIsUnseen(cfg); unseen != "" {
		return unseen + byHand
	}

	for inner := errors.Unwrap(err); errors.Unwrap(inner) != nil; inner = errors.Unwrap(err) {
		err = inner // which object was read is of no interest
	}
	return err.Error()
}

func (k *Keeper) planRestoreTest(ctx context.Context, cfg config.Backup, evidence model.BackupEvidence) (model.BackupSummary, error) {
	open := k.session.Reopen
	if !cfg.Age.Identity.IsZero() {
		open = backup.Open // the session would keep the identity
	}
	repo, err := open(cfg)
	if err != nil {
		return model.BackupSummary{}, err
	}
	return (&backup.Test{Repository: repo, Evidence: evidence}).Newest(ctx)
}
