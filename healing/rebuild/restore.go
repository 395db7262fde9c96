package rebuild

import (
	"context"
	"fmt"
	"os"
	"slices"

	"resilver/healing/backup"
	"resilver/healing/backup/store"
	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// A restore takes the whole cluster back to a backup. It runs on a replica, as a rebuild whose data comes from the backup.
// The cluster keeps serving until that data has passed its test-start. Then the primary is fenced, the data is swapped
// in, and this node is recorded as the primary (restore_promote.go). It never replicates, which would replay the mistake.
// The other nodes then find state.PredatesRestore, and rebuild themselves.

// restoreJobs returns the steps of a restore; see [Rebuild.jobs].
func (r *Rebuild) restoreJobs() (cancellable, critical job) {
	fence := step{name: state.StepFence, deadline: fenceTimeout, run: (*Rebuild).fenceCluster}
	return append(stageBackupJob(), fence), swapJob.without(state.StepAttach).with(state.StepVerify, (*Rebuild).promoteRestored)
}

// stageBackupJob returns the steps that make test-started data from a backup. A restore test runs only these.
func stageBackupJob() job {
	return cancellableJob.without(state.StepPrepare).
		with(state.StepPreflight, (*Rebuild).preflightRestore).
		with(state.StepQuarantine, (*Rebuild).prepareStaging).
		with(state.StepStage, (*Rebuild).unpackBackup).
		insert(state.StepTestStart, step{name: state.StepUpgrade, run: (*Rebuild).upgradeBackup, needed: (*Rebuild).backupIsOfEarlierSeries}).
		insert(state.StepTestStart, step{name: state.StepReplay, run: (*Rebuild).replay, needed: (*Rebuild).restoreHasReplay})
}

func (r *Rebuild) restoreHasReplay() bool { return r.journal.Restore.Backup.Replay != nil }

func (r *Rebuild) backupIsOfEarlierSeries() bool {
	return series.Of(r.journal.Restore.Backup.ServerVersion) < series.Of(r.facts.Self.Version)
}

// upgradeBackup upgrades the unpacked backup to the series of this node's mysqld.
func (r *Rebuild) upgradeBackup(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer r.watchFreeSpace(ctx, cancel)()

	if err := sandbox.UpgradeClone(ctx, r.sandboxOptions(), r.journal.Staged.Path); err != nil {
		return r.explainTestStartError(ctx, err)
	}
	r.log.Info("backup upgraded", "from", r.journal.Restore.Backup.ServerVersion, "to", r.facts.Self.Version)
	return nil
}

// preflightRestore evaluates the safety checks again under the lease, and journals the live server's configuration.
func (r *Rebuild) preflightRestore(ctx context.Context) error {
	if err := journal.ReserveSpace(r.opts.StateDir); err != nil {
		return err
	}
	if err := r.requireGuards(ctx, policy.AtPreflight, allFacts); err != nil {
		return err
	}
	if err := r.recordLiveServer(); err != nil {
		return err
	}
	if err := r.recordLayout(ctx, r.journal.Restore.Backup.Encrypted); err != nil {
		return err
	}
	return r.assignNewUUID() // MySQL would otherwise reuse the GTIDs that this server wrote after the backup
}

// unpackBackup downloads the backup into the staging area, and verifies it.
func (r *Rebuild) unpackBackup(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(store.OutlastOutages(ctx))
	defer cancel(nil)
	defer r.watchFreeSpace(ctx, cancel)()

	b, err := r.findBackup(ctx)
	if err != nil {
		return err
	}
	r.restoring = b
	if release, err := b.HoldWhileRestoring(ctx); err == nil {
		defer release()
	} else {
		r.log.Warn("cannot protect the backup from expiry while it is restored", "error", err)
	}

	if err := os.Mkdir(r.staging.Path(datadir.NameNew), 0o700); err != nil {
		return err
	}
	staged, err := r.staging.FindUnjournaled(datadir.NameNew, r.journal.Live)
	if err != nil {
		return err
	}
	if err := r.updateJournal(func(j *journal.Journal) { j.Staged = staged }); err != nil {
		return err
	}

	defer r.opts.UseAllCores()()
	manifest, err := b.Unpack(ctx, r.staging.Path(datadir.NameNew), r.reportProgress)
	if err != nil {
		return err
	}
	r.unpacked, r.unpacked.Files = manifest, nil
	r.warnOfSettings(ctx)
	return r.updateJournal(func(j *journal.Journal) {
		j.Record.Bytes = manifest.Bytes
		j.DonorPosition = &journal.DonorPosition{}
		j.Restore.Events = manifest.Events
	})
}

// findBackup returns the backup to unpack. For a replay, it also finds and holds the segments.
func (r *Rebuild) findBackup(ctx context.Context) (*backup.Backup, error) {
	if !r.restoreHasReplay() {
		return backup.Find(ctx, r.opts.BackupConfig.WithIdentity(r.plan.Identity), r.journal.Restore.Ref)
	}
	if err := r.planReplay(ctx); err != nil {
		return nil, err
	}
	return r.archived.Backup.Backup, nil
}

// adaptToRestore changes the options of a test-start, so that it makes the backup's data fit for this cluster. The data
// gets the live server's accounts for resilver and for replication, and the restore's marker GTIDs.
func (r *Rebuild) adaptToRestore(ctx context.Context, opts *sandbox.TestStartOptions) error {
	restore := r.journal.Restore
	nodes := r.observedNodes()
	accounts, err := r.opts.Server.AccountDefinitions(ctx, r.currentAccountNames(nodes))
	if err != nil {
		return fmt.Errorf("read resilver's current accounts: %w", err)
	}
	marker, err := r.restoreMarker(ctx, nodes)
	if err != nil {
		return err
	}

	opts.AllowNonInnoDB = true // the safety check engines has judged the backup by its manifest
	opts.CheckSchema = nil     // the primary's schema is what the restore is to change
	opts.Restore = &sandbox.Restore{Executed: restore.Executed(), Marker: marker, Accounts: accounts}
	return r.updateJournal(func(j *journal.Journal) { j.Restore.Marker = marker })
}

// observedNodes returns the servers that answered in the preflight step, including this node's.
func (r *Rebuild) observedNodes() []state.Observation {
	nodes := []state.Observation{r.facts.Self}
	for _, peer := range r.facts.Donors {
		if peer.State != nil && peer.State.Observation.Reachable {
			nodes = append(nodes, peer.State.Observation)
		}
	}
	return nodes
}

// currentAccountNames returns the users with which the sidecars and the replicas log in.
func (r *Rebuild) currentAccountNames(nodes []state.Observation) []string {
	names := append(r.opts.OwnAccountNames(r.facts.Self), r.opts.User)
	for _, node := range nodes {
		for _, source := range node.Sources {
			names = append(names, source.User)
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
}

// keptForRestore reports whether the live data must stay on disk until an operator deletes it, as the cluster's copy of
// what it had before a restore.
func (r *Rebuild) keptForRestore() bool {
	if restore := r.journal.Restore; restore != nil && restore.Keeper == r.opts.Node {
		return true
	}
	return r.opts.Leases.State().Restore.Keeps(r.opts.Node)
}

// uniqueDataBeforeRestore describes what only this node's data may have, given that a restore discards it. Whatever the old
// primary had stays in its datadir, so a replica's copy can expire as usual.
func (r *Rebuild) uniqueDataBeforeRestore() string {
	if r.keptForRestore() {
		return "the cluster's data from before a restore"
	}

	cluster := r.opts.Leases.State()
	var kept string
	switch {
	case r.journal.Restore != nil && cluster.Primary.Restoring() != nil:
		kept = cluster.Primary.RoleChange.Position
	case cluster.Restore != nil:
		kept = cluster.Restore.OldGTIDs
	}
	if covered, _ := gtidset.Subset(r.finalState.Executed, kept); !covered {
		return "transactions from before a restore that the old primary lacked"
	}
	return ""
}

// restoreSummary returns the history text of a successful restore.
func (r *Rebuild) restoreSummary() string {
	restore := r.journal.Restore
	data := fmt.Sprintf("backup %s of %s", restore.Backup.ID, restore.Backup.Taken)
	if restore.Replayed != nil {
		data = replaySummary(restore)
	}
	if incomplete := restore.Backup.Incomplete; incomplete != nil {
		data += ", without the rows of " + incomplete.String()
	}
	if faults := restore.Backup.Faults; faults.Has(model.FaultDrift) {
		data += " (" + faults.String() + ")"
	}
	return fmt.Sprintf("the cluster went back to %s; %s keeps its data from before as an old datadir until you delete it", data, restore.Keeper)
}
