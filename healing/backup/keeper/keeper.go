// Package keeper looks after backup.store for a running sidecar. It takes no backup and restores none.
//
//	keeper.go       keeps the store and Raft in agreement, and expires old backups (start here)
//	destination.go  checks that a backup could be saved
//	settings.go     compares the nodes' backup settings, and refuses a plain backup in a cluster that encrypts
//	restore.go      finds the data for a restore or a restore test
//
// Of healing, it may import only backup and node.
package keeper

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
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

// Raft is the cluster's record of its backups.
type Raft interface {
	State() model.ConsensusState
	CatchUp(ctx context.Context) bool
	UpdateBackups(ctx context.Context, update model.BackupUpdate) error
}

// Options configure a [Keeper].
type Options struct {
	Node    string
	Cluster string
	Origin  config.Origin // for messages
	// Config returns the backup settings that are in effect.
	Config func() config.Backup
	Raft   Raft
	Gossip interface{ View() state.View }
	Logger *slog.Logger
}

// OwnData says whether this node's data may differ from the primary's.
type OwnData struct {
	Loop    interface{ State() state.State }
	Scanner interface{ Drifts() []model.Drift }
}

// Keeper does a node's work on backup.store.
type Keeper struct {
	opts Options

	expiryDue atomic.Bool // a scheduled backup of this node has succeeded
	expiryErr atomic.Pointer[error]
	wake      chan struct{}
	session   backup.Session // for all routine requests but the archiver's

	// The rest is used only by Run.
	sentDrifts    []model.Drift
	heldFor       string // the newest backup when holdPeriodicBackups last ran
	holdNotBefore time.Time
	listedAt      time.Time
	listedFor     listingSubject
	seen          string // the last backup that Raft named as the newest, and that a listing had
}

// New returns a Keeper. It does not open the store.
func New(opts Options) *Keeper { return &Keeper{opts: opts, wake: make(chan struct{}, 1)} }

// RecordOutcome lets old backups expire if rec is a scheduled backup that has succeeded.
func (k *Keeper) RecordOutcome(rec model.Record) {
	if rec.IsScheduledBackup() && rec.Outcome == model.Passed {
		k.expiryDue.Store(true)
	}
}

// WakeUp ends the current or the next wait of Run.
func (k *Keeper) WakeUp() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// wait waits for the next tick, and returns false if ctx ends first.
func (k *Keeper) wait(ctx context.Context) bool {
	select {
	case <-ctx.Done():
	case <-k.wake:
	case <-time.After(retry.UntilNextTick(storeTick)):
	}
	return ctx.Err() == nil
}

// listingSubject is what the judgement of the store depends on, apart from the store.
type listingSubject struct {
	newest   string
	evidence model.BackupEvidence
}

// Evidence returns what the cluster knows against its backups.
func (k *Keeper) Evidence() model.BackupEvidence {
	return model.BackupEvidenceOf(k.opts.Raft.State(), k.opts.Gossip.View())
}

// Run keeps the store and Raft in agreement about the backups. It reports this node's drift, writes the
// cluster's into the store, corrects the newest backup, and deletes expired ones after each scheduled backup of this node.
func (k *Keeper) Run(ctx context.Context, data OwnData) error {
	for k.wait(ctx) {
		cfg, cluster := k.opts.Config(), k.opts.Raft.State()
		if !cluster.Quorum || cluster.ClusterID == "" || cfg.Store == "" && cluster.Backups.Newest == nil {
			continue
		}

		periodic := time.Since(k.listedAt) >= listInterval(k.opts.Node, cfg, cluster)
		if err := k.reportDrift(ctx, data, cluster, periodic); err != nil && ctx.Err() == nil {
			k.opts.Logger.Warn("cannot record that backups from this node may have wrong rows", "error", err)
		}

		subject := listingSubject{cluster.Backups.NewestID(), k.Evidence()}
		if (periodic || !reflect.DeepEqual(subject, k.listedFor)) && k.opts.Raft.CatchUp(ctx) {
			k.listedAt, k.listedFor = time.Now(), subject
			if err := k.judgeBackups(ctx, cfg); err != nil && ctx.Err() == nil {
				k.session.Reconnect()
				k.opts.Logger.Warn("cannot check the backups in the store", "error", err)
			}
		}

		k.holdPeriodicBackups(ctx, cfg, cluster)
		if cfg.Store != "" && k.expiryDue.Swap(false) {
			err := k.expireBackups(ctx, cfg)
			k.expiryErr.Store(&err)
			if err != nil {
				k.opts.Logger.Warn("cannot delete expired backups", "error", err)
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

// reportDrift records in Raft when this node's data may have differed from the primary's. A leader of 0.6
// ignores that, so the same report is repeated only if again is set.
func (k *Keeper) reportDrift(ctx context.Context, data OwnData, cluster model.ConsensusState, again bool) error {
	drifts := model.DriftsOf(k.opts.Node, cluster, data.Loop.State(), data.Scanner.Drifts())
	same := func(other []model.Drift) bool { return slices.EqualFunc(drifts, other, model.Drift.Equal) }
	if same(cluster.Backups.Drifts[k.opts.Node]) || !again && same(k.sentDrifts) {
		return nil
	}

	err := k.opts.Raft.UpdateBackups(ctx, model.BackupUpdate{Drifts: drifts})
	if err == nil {
		k.sentDrifts = drifts
	}
	return err
}

// holdPeriodicBackups marks the weekly and monthly backups after each backup of any node. The node that takes and expires
// the backups may lack the settings, or run 0.6.
func (k *Keeper) holdPeriodicBackups(ctx context.Context, cfg config.Backup, cluster model.ConsensusState) {
	newest := cluster.Backups.NewestID()
	if cfg.Store == "" || cfg.KeepWeekly+cfg.KeepMonthly == 0 || newest == k.heldFor || time.Now().Before(k.holdNotBefore) {
		return
	}
	limited, cancel := context.WithTimeout(ctx, expireTimeout)
	defer cancel()

	repo, err := backup.Open(cfg)
	if err == nil {
		err = repo.HoldPeriodic(limited, cluster.ClusterID, cfg, time.Now())
	}
	if err == nil {
		k.heldFor = newest
	} else if ctx.Err() == nil {
		k.holdNotBefore = time.Now().Add(holdRetryInterval)
		k.opts.Logger.Warn("cannot mark the weekly and monthly backups in the store", "error", err)
	}
}

func (k *Keeper) expireBackups(ctx context.Context, cfg config.Backup) error {
	ctx, cancel := context.WithTimeout(ctx, expireTimeout)
	defer cancel()

	repo, err := k.session.Reopen(cfg)
	if err != nil {
		return err
	}
	if err := k.holdBackupsBeforeRestores(ctx, repo); err != nil {
		return err
	}
	clusterID := k.opts.Raft.State().ClusterID
	if err := repo.HoldPeriodic(ctx, clusterID, cfg, time.Now()); err != nil {
		return err
	}
	deleted, err := repo.Expire(ctx, clusterID, cfg.Keep, time.Now())
	if len(deleted) > 0 {
		k.opts.Logger.Info("deleted expired backups", "ids", deleted)
	}
	return errors.Join(err, repo.ExpireTimelines(ctx, clusterID, cfg.Keep, time.Now()))
}

// judgeBackups lists the store, writes into it which backups may have a donor's drift, and updates Raft if that names the
// wrong backup as the newest.
func (k *Keeper) judgeBackups(ctx context.Context, cfg config.Backup) error {
	ctx, cancel := context.WithTimeout(ctx, storeListTimeout)
	defer cancel()

	cluster, evidence := k.opts.Raft.State(), k.Evidence()
	listed, err := k.listStore(ctx, cfg)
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
		k.seen = recorded
	}
	if !replacesNewestBackup(found, cluster, k.opts.Node, k.seen) {
		return driftErr
	}
	return errors.Join(driftErr, k.opts.Raft.UpdateBackups(ctx, model.BackupUpdate{Found: &model.FoundBackup{Newest: found, Replaces: recorded}}))
}

// listStore returns the backups in backup.store. It has none if it is not set, or is a directory that does not exist.
func (k *Keeper) listStore(ctx context.Context, cfg config.Backup) ([]*backup.Backup, error) {
	if cfg.Store == "" {
		return nil, nil
	}
	repo, err := k.session.Open(cfg)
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
			found.Incomplete != nil && recorded.Incomplete == nil // a Raft leader of 0.6 may drop the field
	case found.IsGood() && (!recorded.IsGood() || found.Taken.After(recorded.Taken.Time)):
		return true
	}
	return recorded.Node == self || recorded.ID == seen || !slices.Contains(cluster.Members, recorded.Node)
}

// holdBackupsBeforeRestores marks in the store that the last backup before each restore stays. It runs before every expiry,
// so a store that was unreachable during the restore, or is local to this node, loses nothing.
func (k *Keeper) holdBackupsBeforeRestores(ctx context.Context, repo *backup.Repository) error {
	restore := k.opts.Raft.State().Restore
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
