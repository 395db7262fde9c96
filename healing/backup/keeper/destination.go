package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"syscall"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/healing/backup/store"
	"resilver/healing/node/datadir"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/state"
)

const (
	// storeProbeTimeout limits the check that a backup's destination is writable, for which an operator may be waiting.
	storeProbeTimeout = 15 * time.Second
)

// CheckDestination checks that the requested backup could be saved. It returns the directory of --to, or "" for a
// backup into backup.store and for other requests.
func (k *Keeper) CheckDestination(ctx context.Context, cfg config.Backup, req admin.RebuildRequest) (dir string, err error) {
	switch {
	case req.Trigger != state.TriggerBackup:
		return "", nil
	case req.To == "" && cfg.Store == "":
		return "", admin.UsageErrorf("backup.store is not set: choose a directory or s3://BUCKET/PREFIX, %s; or use --to with one of backup.dirs",
			k.opts.Origin.HowToSet("backup.store"))
	case req.To == "":
		if err := k.checkWritable(ctx, cfg); err != nil {
			return "", admin.UsageErrorf("%v", err)
		}
		return "", nil
	case len(cfg.Dirs) == 0:
		return "", admin.UsageErrorf("--to needs a directory in backup.dirs: %s", k.opts.Origin.HowToSet("backup.dirs"))
	}

	resolved, err := datadir.ResolveBackupDir(req.To, cfg.Dirs)
	if err != nil {
		return "", admin.UsageErrorf("--to: %v; it must be an existing directory in backup.dirs that is not world-writable", err)
	}
	if err := k.checkWritable(ctx, config.Backup{Store: resolved.Path}); err != nil {
		return "", admin.UsageErrorf("--to: %v", err)
	}
	return resolved.Path, nil
}

// CheckStore returns an error, with a fix, unless this node can write to backup.store.
func (k *Keeper) CheckStore(ctx context.Context) error {
	cfg := k.opts.Config()
	if err := k.checkWritable(ctx, cfg); err != nil {
		return err
	}
	return k.CheckPlaintext(ctx, cfg)
}

// checkWritable returns an error, with a fix, unless this node can use cfg.Store.
func (k *Keeper) checkWritable(ctx context.Context, cfg config.Backup) error {
	_, err := k.probeStore(ctx, cfg)
	return err
}

// probeStore is like checkWritable, and also returns what the probe has found out.
func (k *Keeper) probeStore(ctx context.Context, cfg config.Backup) (result store.ProbeResult, _ error) {
	ctx, cancel := context.WithTimeout(ctx, storeProbeTimeout)
	defer cancel()

	repo, err := backup.Open(cfg)
	if err == nil {
		result, err = repo.Probe(ctx)
	}
	if err == nil {
		return result, nil
	}

	_, _, isS3 := cfg.Bucket()
	for !isS3 && errors.Unwrap(err) != nil {
		err = errors.Unwrap(err) // the name of the probe file is of no interest
	}

	node := k.opts.Node
	fix := "mount the directory read-write if it is a mount, then run `resilver install` on " + node + ", which creates it and lets the sidecar write to it"
	reload := "run `systemctl reload resilver`"
	if k.opts.Origin.InContainer {
		fix = "create the directory in a volume that the container of " + node + " mounts read-write"
		reload = "recreate its container"
	}
	switch {
	case errors.Is(err, store.ErrPermissionMissing):
		fix = "grant it to the credentials of backup.s3 on " + node + "; docs/object-stores.md has a policy"
	case isS3:
		fix = "check the bucket and the keys of backup.s3 on " + node + ", then " + reload
	case errors.Is(err, fs.ErrPermission):
		fix = "let the sidecar's user on " + node + " write to the directory; an NFS export may need no_root_squash"
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		fix = "add space, or delete old backups"
	case ctx.Err() != nil:
		fix = "check the mount on " + node
	}
	verb := "write to"
	if result.Written {
		verb = "use"
	}
	return result, &unwritableError{problem: fmt.Sprintf("cannot %s %s: %s", verb, cfg.Store, state.OneLine(err.Error())), fix: fix}
}

// unwritableError says why a backup's destination is unusable, and how to fix that.
type unwritableError struct{ problem, fix string }

func (e *unwritableError) Error() string { return e.problem + ". Fix: " + e.fix }

// StoreFindings checks backup.store for `resilver doctor`. It reports problems as warnings, because a failed doctor
// check can keep the node from starting to heal.
func (k *Keeper) StoreFindings(ctx context.Context) (found doctor.Findings) {
	const id = "backup-store"
	cfg := k.opts.Config()
	if cfg.Store == "" {
		return nil
	}

	probed, err := k.probeStore(ctx, cfg)
	if unwritable, ok := errors.AsType[*unwritableError](err); ok {
		found.Warn(id, unwritable.problem, unwritable.fix)
	} else if expiryErr := *cmp.Or(k.expiryErr.Load(), new(error)); expiryErr != nil {
		found.Warn(id, "expired backups were not deleted: "+expiryErr.Error(), "let "+k.opts.Node+" list and delete objects in "+cfg.Store+"; resilver tries again after the next scheduled backup")
	}

	if probed.NoCleanup != nil {
		found.Warn(id, "the parts of a killed upload would stay in "+cfg.Store+": "+state.OneLine(probed.NoCleanup.Error()),
			"grant the permission, and add a lifecycle rule that aborts incomplete multipart uploads")
	}
	if probed.Overwrites && cfg.ArchiveBinlogs {
		found.Warn(id, "the server of "+cfg.Store+" has no conditional writes (If-None-Match), which the binary log archive needs",
			"use a store that has them, or set `backup.archive_binlogs: false`; full backups work here")
	}
	if needed := cfg.LongestRetention(time.Now()); probed.Lifetime > 0 && probed.Lifetime < needed {
		days := func(d time.Duration) int { return int(math.Ceil(d.Hours() / 24)) }
		found.Warn(id, fmt.Sprintf("a lifecycle rule deletes the objects in %s after %d days, but the backup settings need them for %d", cfg.Store, days(probed.Lifetime), days(needed)),
			"remove the rule, because resilver deletes expired backups itself, or make it longer")
	}
	if len(found) == 0 {
		found.Pass(id, "%s is writable", cfg.Store)
	}
	return found
}
