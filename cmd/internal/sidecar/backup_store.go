package sidecar

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/stall"
)

const (
	// The store is listed every storeListRounds of backup.archive_interval, and at least every storeListInterval. That is
	// how soon a deleted backup is noticed.
	storeListRounds   = 5
	storeListInterval = 5 * time.Minute
	storeListTimeout  = 2 * time.Minute
	expireTimeout     = 30 * time.Minute
	holdRetryInterval = time.Hour
	storeTick         = 5 * time.Second
)

// backupStoreState is what the sidecar remembers about its work on backup.store.
type backupStoreState struct {
	expiryDue atomic.Bool // a scheduled backup of this node has succeeded
	expiryErr atomic.Pointer[error]
	wake      chan struct{}
	session   backup.Session // for all routine requests but the archiver's

	// The rest is used only by maintainBackupStore.
	sentDrifts    []model.Drift
	heldFor       string // the newest backup when holdPeriodicBackups last ran
	holdNotBefore time.Time
	listedAt      time.Time
	listedFor     listingSubject
	seen          string // the last backup that Raft named as the newest, and that a listing had
}

// wakeUp ends the current or the next wait of maintainBackupStore.
func (b *backupStoreState) wakeUp() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// wait waits for the next tick, and returns false if ctx ends first.
func (b *backupStoreState) wait(ctx context.Context) bool {
	select {
	case <-ctx.Done():
	case <-b.wake:
	case <-time.After(retry.UntilNextTick(storeTick)):
	}
	return ctx.Err() == nil
}

// listingSubject is what the judgement of the store depends on, apart from the store.
type listingSubject struct {
	newest   string
	evidence model.BackupEvidence
}

// backupEvidence returns what the cluster knows against its backups.
func (s *Sidecar) backupEvidence() model.BackupEvidence {
	return model.BackupEvidenceOf(s.raft.State(), s.gossip.View())
}

// maintainBackupStore keeps the store and Raft in agreement about the backups. It reports this node's drift, writes the
// cluster's into the store, corrects the newest backup, and deletes expired ones after each scheduled backup of this node.
func (s *Sidecar) maintainBackupStore(ctx context.Context) error {
	own := &s.backupStore
	for own.wait(ctx) {
		cfg, cluster := s.currentConfig().Backup, s.raft.State()
		if !cluster.Quorum || cluster.ClusterID == "" || cfg.Store == "" && cluster.Backups.Newest == nil {
			continue
		}

		periodic := time.Since(own.listedAt) >= listInterval(s.cfg.Node.Name, cfg, cluster)
		if err := s.reportDrift(ctx, cluster, periodic); err != nil && ctx.Err() == nil {
			s.opts.Logger.Warn("cannot record that backups from this node may have wrong rows", "error", err)
		}

		subject := listingSubject{cluster.Backups.NewestID(), s.backupEvidence()}
		if (periodic || !reflect.DeepEqual(subject, own.listedFor)) && s.raft.CatchUp(ctx) {
			own.listedAt, own.listedFor = time.Now(), subject
			if err := s.judgeBackups(ctx, cfg); err != nil && ctx.Err() == nil {
				own.session.Reconnect()
				s.opts.Logger.Warn("cannot check the backups in the store", "error", err)
			}
		}

		s.holdPeriodicBackups(ctx, cfg, cluster)
		if cfg.Store != "" && own.expiryDue.Swap(false) {
			err := s.expireBackups(ctx, cfg)
			own.expiryErr.Store(&err)
			if err != nil {
				s.opts.Logger.Warn("cannot delete expired backups", "error", err)
			}
		}
	}
	return nil
}

// listInterval returns how often the node self lists its store while Raft says nothing new about the backups. A bucket charges
// for requests, so only the primary watches it. The others look now and then, because the primary may never have seen the
// newest backup, and then cannot tell that it is gone.
func listInterval(self string, cfg config.Backup, cluster model.ConsensusState) time.Duration {
	if _, _, isS3 := cfg.Bucket(); isS3 && (cluster.Primary == nil || cluster.Primary.Node != self) {
		return time.Hour
	}
	return min(storeListInterval, storeListRounds*cfg.ArchiveInterval)
}

// reportDrift records in Raft when this node's data may have differed from the primary's. A leader of an older release
// ignores that, so the same report is repeated only if again is set.
func (s *Sidecar) reportDrift(ctx context.Context, cluster model.ConsensusState, again bool) error {
	drifts := model.DriftsOf(s.cfg.Node.Name, cluster, s.loop.State(), s.scanner.Drifts())
	same := func(other []model.Drift) bool { return slices.EqualFunc(drifts, other, model.Drift.Equal) }
	if same(cluster.Backups.Drifts[s.cfg.Node.Name]) || !again && same(s.backupStore.sentDrifts) {
		return nil
	}

	err := s.raft.UpdateBackups(ctx, model.BackupUpdate{Drifts: drifts})
	if err == nil {
		s.backupStore.sentDrifts = drifts
	}
	return err
}

// holdPeriodicBackups marks the weekly and monthly backups after each backup of any node. The node that takes and expires
// the backups may lack the settings, or run 0.6.
func (s *Sidecar) holdPeriodicBackups(ctx context.Context, cfg config.Backup, cluster model.ConsensusState) {
	own, newest := &s.backupStore, cluster.Backups.NewestID()
	if cfg.Store == "" || cfg.KeepWeekly+cfg.KeepMonthly == 0 || newest == own.heldFor || time.Now().Before(own.holdNotBefore) {
		return
	}
	limited, cancel := context.WithTimeout(ctx, expireTimeout)
	defer cancel()

	repo, err := backup.Open(cfg)
	if err == nil {
		err = repo.HoldPeriodic(limited, cluster.ClusterID, cfg, time.Now())
	}
	if err == nil {
		own.heldFor = newest
	} else if ctx.Err() == nil {
		own.holdNotBefore = time.Now().Add(holdRetryInterval)
		s.opts.Logger.Warn("cannot mark the weekly and monthly backups in the store", "error", err)
	}
}

func (s *Sidecar) expireBackups(ctx context.Context, cfg config.Backup) error {
	ctx, cancel := context.WithTimeout(ctx, expireTimeout)
	defer cancel()

	repo, err := s.backupStore.session.Reopen(cfg)
	if err != nil {
		return err
	}
	if err := s.holdBackupsBeforeRestores(ctx, repo); err != nil {
		return err
	}
	clusterID := s.raft.State().ClusterID
	if err := repo.HoldPeriodic(ctx, clusterID, cfg, time.Now()); err != nil {
		return err
	}
	deleted, err := repo.Expire(ctx, clusterID, cfg.Keep, time.Now())
	if len(deleted) > 0 {
		s.opts.Logger.Info("deleted expired backups", "ids", deleted)
	}
	return errors.Join(err, repo.ExpireTimelines(ctx, clusterID, cfg.Keep, time.Now()))
}

// judgeBackups lists the store, writes into it which backups may have a donor's drift, and updates Raft if that names the
// wrong backup as the newest.
func (s *Sidecar) judgeBackups(ctx context.Context, cfg config.Backup) error {
	ctx, cancel := context.WithTimeout(ctx, storeListTimeout)
	defer cancel()

	cluster, evidence := s.raft.State(), s.backupEvidence()
	listed, err := s.listStore(ctx, cfg)
	if err != nil {
		return err
	}
	listed = slices.DeleteFunc(listed, func(b *backup.Backup) bool { return b.ClusterID != cluster.ClusterID })
	driftErr := backup.RecordDrift(ctx, listed, evidence)

	var found *model.StoredBackup
	restorable := backup.Judge(backup.Catalog{Backups: listed}, evidence)
	if b, ok := restorable.Best(); ok {
		found = &model.StoredBackup{ID: b.ID, Node: b.Node, Taken: b.Taken, Location: b.Location(), Incomplete: b.Incomplete.Abbreviated(),
			Faults: b.Faults, PassedOver: restorable.PassedOver(b)}
	}

	recorded := cluster.Backups.NewestID()
	if slices.ContainsFunc(listed, func(b *backup.Backup) bool { return b.ID == recorded }) {
		s.backupStore.seen = recorded
	}
	if !replacesNewestBackup(found, cluster, s.cfg.Node.Name, s.backupStore.seen) {
		return driftErr
	}
	return errors.Join(driftErr, s.raft.UpdateBackups(ctx, model.BackupUpdate{Found: &model.FoundBackup{Newest: found, Replaces: recorded}}))
}

// listStore returns the backups in backup.store. It has none if it is not set, or is a directory that does not exist.
func (s *Sidecar) listStore(ctx context.Context, cfg config.Backup) ([]*backup.Backup, error) {
	if cfg.Store == "" {
		return nil, nil
	}
	repo, err := s.backupStore.session.Open(cfg)
	if err != nil {
		return nil, err
	}
	listed, err := repo.List(ctx)
	if err != nil && !isMissingDir(ctx, cfg.Store) {
		return nil, err
	}
	return listed, nil
}

// isMissingDir reports whether store names a directory that does not exist. Its mount may hang.
func isMissingDir(ctx context.Context, store string) bool {
	_, err := stall.Call(ctx, "inspect "+store, storeProbeTimeout, func(context.Context, func()) (fs.FileInfo, error) { return os.Stat(store) })
	return filepath.IsAbs(store) && errors.Is(err, fs.ErrNotExist)
}

// replacesNewestBackup reports whether found, the best backup that the node self sees in its store or nil, should replace
// the one in Raft. The store may be a local directory. So a node can tell that a backup is gone or faulty only if it took
// that backup or has seen it, or if the node that took it has left the cluster.
func replacesNewestBackup(found *model.StoredBackup, cluster model.ConsensusState, self, seen string) bool {
	recorded := cluster.Backups.Newest
	switch {
	case recorded == nil:
		return found != nil || cluster.Backups.HasNoGoodBackup() && cluster.Backups.NoneGoodSince.IsZero()
	case found == nil:
	case found.ID == recorded.ID: // the texts depend on which node has the age identity
		return len(found.Faults) != len(recorded.Faults) || (found.PassedOver == "") != (recorded.PassedOver == "") ||
			found.Incomplete != nil && recorded.Incomplete == nil // a Raft leader of an older release drops the field
	case found.IsGood() && (!recorded.IsGood() || found.Taken.After(recorded.Taken.Time)):
		return true
	}
	return recorded.Node == self || recorded.ID == seen || !slices.Contains(cluster.Members, recorded.Node)
}
