package sidecar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/healing/node/datadir"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/stall"
)

const (
	// storeProbeTimeout limits the check that a backup's destination is writable, for which an operator may be waiting.
	storeProbeTimeout = 15 * time.Second
	// storeListInterval is how soon a backup that was deleted from the store disappears from the status.
	storeListInterval = 5 * time.Minute
	storeListTimeout  = 2 * time.Minute
	expireTimeout     = 30 * time.Minute
	storeTick         = 5 * time.Second
)

// backupStoreState is what the sidecar remembers about its work on backup.store.
type backupStoreState struct {
	expiryDue atomic.Bool // a scheduled backup of this node has succeeded
	expiryErr atomic.Pointer[error]
}

// newBackupScheduler returns the component that takes the backups of backup.schedule.
func (s *Sidecar) newBackupScheduler(starter watchdog.Starter) *watchdog.BackupScheduler {
	var cron string
	var parsed watchdog.Schedule
	return &watchdog.BackupScheduler{
		Starter: starter,
		Node:    s.cfg.Node.Name,
		Schedule: func() (string, watchdog.Schedule) {
			if cfg := s.currentConfig().Backup; cfg.Schedule != cron {
				cron = cfg.Schedule
				parsed, _ = cfg.CronSchedule() // package config has already rejected an invalid schedule
			}
			if parsed == nil {
				return "", nil
			}
			return cron, parsed
		},
		CheckStore:   s.checkBackupStore,
		View:         s.gossip.View,
		State:        s.raft.State,
		Update:       s.raft.UpdateBackups,
		MaxReportAge: s.maxReportAge,
	}
}

// checkBackupDestination checks that the requested backup could be saved. It returns the directory of --to, or "" for a
// backup into backup.store and for other requests.
func (s *Sidecar) checkBackupDestination(ctx context.Context, cfg config.Backup, req admin.RebuildRequest) (dir string, err error) {
	switch {
	case req.Trigger != state.TriggerBackup:
		return "", nil
	case req.To == "" && cfg.Store == "":
		return "", admin.UsageErrorf("backup.store is not set: set it to a directory or to s3://BUCKET/PREFIX in %s, and run `resilver install`; or use --to with one of backup.dirs", s.configPath())
	case req.To == "":
		if err := s.checkWritable(ctx, cfg); err != nil {
			return "", admin.UsageErrorf("%v", err)
		}
		return "", nil
	case len(cfg.Dirs) == 0:
		return "", admin.UsageErrorf("--to needs a directory in backup.dirs: add one in %s, and run `resilver install`", s.configPath())
	}

	resolved, err := datadir.ResolveBackupDir(req.To, cfg.Dirs)
	if err != nil {
		return "", admin.UsageErrorf("--to: %v; it must be an existing directory in backup.dirs that is not world-writable", err)
	}
	if err := s.checkWritable(ctx, config.Backup{Store: resolved.Path}); err != nil {
		return "", admin.UsageErrorf("--to: %v", err)
	}
	return resolved.Path, nil
}

// checkBackupStore returns an error, with a fix, unless this node can write to backup.store.
func (s *Sidecar) checkBackupStore(ctx context.Context) error {
	return s.checkWritable(ctx, s.currentConfig().Backup)
}

// checkWritable returns an error, with a fix, unless this node can write to cfg.Store.
func (s *Sidecar) checkWritable(ctx context.Context, cfg config.Backup) error {
	ctx, cancel := context.WithTimeout(ctx, storeProbeTimeout)
	defer cancel()

	repo, err := backup.Open(cfg)
	if err == nil {
		err = repo.CheckWritable(ctx)
	}
	if err == nil {
		return nil
	}

	_, _, isS3 := cfg.Bucket()
	for !isS3 && errors.Unwrap(err) != nil {
		err = errors.Unwrap(err) // the name of the probe file is of no interest
	}

	node := s.cfg.Node.Name
	fix := "mount the directory read-write if it is a mount, then run `resilver install` on " + node + ", which creates it and lets the sidecar write to it"
	switch {
	case isS3:
		fix = "check the bucket and the keys of backup.s3 on " + node + ", then run `systemctl reload resilver`"
	case errors.Is(err, fs.ErrPermission):
		fix = "let the sidecar's user on " + node + " write to the directory; an NFS export may need no_root_squash"
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		fix = "add space, or delete old backups"
	case ctx.Err() != nil:
		fix = "check the mount on " + node
	}
	return &unwritableError{problem: fmt.Sprintf("cannot write to %s: %v", cfg.Store, err), fix: fix}
}

// unwritableError says why a backup's destination is unusable, and how to fix that.
type unwritableError struct{ problem, fix string }

func (e *unwritableError) Error() string { return e.problem + ". Fix: " + e.fix }

// describeServers adds to a backup's manifest what a restore needs to know about this node's server and the primary.
// It adds what it can, even if it returns an error.
func (s *Sidecar) describeServers(ctx context.Context, m *backup.Manifest) error {
	var optionsErr, pluginsErr error
	m.StartupOptions, optionsErr = s.server.StartupOptions(ctx)
	m.Plugins, pluginsErr = s.server.LoadedPlugins(ctx)

	record := s.raft.Primary()
	if record == nil {
		return errors.Join(optionsErr, pluginsErr, errors.New("the primary is unknown"))
	}
	var primary model.Peer = s.role
	if record.Node != s.cfg.Node.Name {
		primary = s.peerPort.Client().Peer(record.Node)
	}

	status, err := primary.SwitchoverStatus(ctx, record.Node)
	switch {
	case err == nil && status.Observation.Writable():
		m.Events = status.PrimarySettings.Events
	case record.ChangeInProgress(): // the events are disabled on all servers now
		m.Events, err = record.RoleChange.Events, nil
	case record.CurrentLease() != nil:
		m.Events, err = record.CurrentLease().Events, nil
	case err == nil:
		m.Events = status.PrimarySettings.Events
	}
	return errors.Join(optionsErr, pluginsErr, err)
}

// maintainBackupStore deletes expired backups after each scheduled backup of this node, and periodically compares the
// newest backup in Raft with the store.
func (s *Sidecar) maintainBackupStore(ctx context.Context) error {
	var listedAt time.Time
	for retry.Wait(ctx, retry.UntilNextTick(storeTick)) == nil {
		cfg := s.currentConfig().Backup
		if cfg.Store == "" {
			continue
		}

		if s.backupStore.expiryDue.Swap(false) {
			err := s.expireBackups(ctx, cfg)
			s.backupStore.expiryErr.Store(&err)
			if err != nil {
				s.opts.Logger.Warn("cannot delete expired backups", "error", err)
			}
		}
		if time.Since(listedAt) >= storeListInterval && s.raft.CatchUp(ctx) {
			listedAt = time.Now()
			if err := s.correctNewestBackup(ctx, cfg); err != nil && ctx.Err() == nil {
				s.opts.Logger.Warn("cannot check that the newest backup is still in the store", "error", err)
			}
		}
	}
	return nil
}

func (s *Sidecar) expireBackups(ctx context.Context, cfg config.Backup) error {
	ctx, cancel := context.WithTimeout(ctx, expireTimeout)
	defer cancel()

	repo, err := backup.Open(cfg)
	if err != nil {
		return err
	}
	if err := s.holdBackupsBeforeRestores(ctx, repo); err != nil {
		return err
	}
	clusterID := s.raft.State().ClusterID
	deleted, err := repo.Expire(ctx, clusterID, cfg.Keep, time.Now())
	if len(deleted) > 0 {
		s.opts.Logger.Info("deleted expired backups", "ids", deleted)
	}
	return errors.Join(err, repo.ExpireTimelines(ctx, clusterID, cfg.Keep, time.Now()))
}

// correctNewestBackup lists the store, and updates Raft if that names the wrong backup as the newest.
func (s *Sidecar) correctNewestBackup(ctx context.Context, cfg config.Backup) error {
	ctx, cancel := context.WithTimeout(ctx, storeListTimeout)
	defer cancel()

	cluster := s.raft.State()
	repo, err := backup.Open(cfg)
	if err != nil {
		return err
	}
	listed, err := repo.List(ctx)
	if err != nil && !isMissingDir(ctx, cfg.Store) {
		return err
	}

	var newest *model.StoredBackup
	if i := slices.IndexFunc(listed, func(b *backup.Backup) bool { return b.ClusterID == cluster.ClusterID }); i >= 0 {
		b := listed[i]
		newest = &model.StoredBackup{ID: b.ID, Node: b.Node, Taken: b.Taken, Location: b.Location(), Incomplete: b.Incomplete.Abbreviated()}
	}
	if cluster.ClusterID == "" || !replacesNewestBackup(newest, cluster, s.cfg.Node.Name) {
		return nil
	}
	return s.raft.UpdateBackups(ctx, model.BackupUpdate{Found: &model.FoundBackup{Newest: newest, Replaces: cluster.Backups.NewestID()}})
}

// isMissingDir reports whether store names a directory that does not exist, and so holds no backup. Its mount may hang.
func isMissingDir(ctx context.Context, store string) bool {
	_, err := stall.Call(ctx, "inspect "+store, storeProbeTimeout, func(context.Context, func()) (fs.FileInfo, error) { return os.Stat(store) })
	return filepath.IsAbs(store) && errors.Is(err, fs.ErrNotExist)
}

// replacesNewestBackup reports whether found, the newest backup that the node self sees in its store or nil, should
// replace the one in Raft. The store may be a local directory, so only the node that took a backup can tell that it is
// gone, unless that node has left the cluster.
func replacesNewestBackup(found *model.StoredBackup, cluster model.ConsensusState, self string) bool {
	recorded := cluster.Backups.Newest
	switch {
	case recorded == nil:
		return found != nil
	case found != nil && found.ID == recorded.ID:
		return found.Incomplete != nil && recorded.Incomplete == nil // a Raft leader of an older release drops the field
	case found != nil && found.Taken.After(recorded.Taken.Time):
		return true
	}
	return recorded.Node == self || !slices.Contains(cluster.Members, recorded.Node)
}

// backupFindings checks backup.store for `resilver doctor`. It reports problems as warnings, because a failed doctor
// check can keep the node from starting to heal.
func (s *Sidecar) backupFindings(ctx context.Context) (found doctor.Findings) {
	const id = "backup-store"
	store := s.currentConfig().Backup.Store
	if store == "" {
		return nil
	}

	expiryErr := *cmp.Or(s.backupStore.expiryErr.Load(), new(error))
	if unwritable, ok := errors.AsType[*unwritableError](s.checkBackupStore(ctx)); ok {
		found.Warn(id, unwritable.problem, unwritable.fix)
	} else if expiryErr != nil {
		found.Warn(id, "expired backups were not deleted: "+expiryErr.Error(), "let "+s.cfg.Node.Name+" list and delete objects in "+store+"; resilver tries again after the next scheduled backup")
	} else {
		found.Pass(id, "%s is writable", store)
	}
	return found
}
