package rebuild

import (
	"context"
	"fmt"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// A rollback swaps in the datadir that the last rebuild quarantined, so it needs no clone. That datadir is swapped
// directly from quarantine, so it stays there if the rollback is cancelled or reverted. The replaced datadir is
// quarantined in turn, so a second rollback undoes the first.

// preflightRollback is the first step of a rollback to the previous datadir. It evaluates the safety checks again, now
// that the lease is held, and journals which datadirs will be exchanged.
func (r *Rebuild) preflightRollback(ctx context.Context) error {
	if err := journal.ReserveSpace(r.opts.StateDir); err != nil {
		return err
	}
	if err := r.requireGuards(ctx, policy.AtPreflight, allFacts); err != nil {
		return err
	}
	if err := r.recordServerConfig(ctx); err != nil {
		return err
	}

	facts := r.facts
	var err error
	r.staging, err = datadir.StagingAreaFor(facts.Self.Datadir, r.opts.StagingDir)
	if err != nil {
		return err
	}
	if err := r.skipKnownDataless(facts); err != nil {
		return err
	}
	tablespaces, err := r.localTablespaces(ctx)
	if err != nil {
		return err
	}

	old, plan, err := preflight.PlanRollback(r.staging, r.journal.Paths, facts.Self, tablespaces)
	if err == nil && old.ID != facts.Quarantined.ID {
		err = fmt.Errorf("the newest old datadir is now %s (was %s)", old.ID, facts.Quarantined.ID)
	}
	if err != nil {
		return outcomef(errCancelled, "safety check old-datadir: %w", err)
	}

	return r.updateJournal(func(j *journal.Journal) {
		j.Live = r.staging.Live.Ref
		j.DatadirInfo = r.staging.Live
		j.ManagedDirs = plan.Dirs
		j.ExternalTablespaces = plan.Tablespaces

		j.RollbackID = old.ID
		j.Staged = old.Ref
		j.RollbackState = old.ServerState
		j.Executed = old.ServerState.Executed

		j.StagingDir = r.opts.StagingDir
		j.UUID = facts.Self.ServerUUID
		j.Flavor = facts.Self.Flavor
		j.Primary = state.RoleOf(r.opts.Cluster.View(), r.opts.Node, r.opts.Policy().MaxReportAge).Primary
	})
}

// startRolledBack is a rollback's start step. It starts mysqld on the old datadir and checks that it is read-only
// and has its former identity and GTIDs. It then applies the replaced server's access settings and starts
// replication with the old configuration.
//
// The old datadir is not first validated in a temporary mysqld. Such a mysqld runs without the binary log, and could
// lose transactions that crash recovery finds there. If the old server was killed without
// innodb_flush_log_at_trx_commit=1, it may lack rows that its GTID set includes, and this goes undetected.
func (r *Rebuild) startRolledBack(ctx context.Context) error {
	if err := r.start(ctx); err != nil {
		return err
	}

	err := r.retryWhileUnavailable(ctx, r.opts.VerifyStall, func() error {
		if err := r.verifyRolledBack(ctx); err != nil {
			return err
		}
		if err := r.verifyEncryptedTables(ctx); err != nil {
			return err
		}
		access, err := r.accessAfterRollback()
		if err == nil {
			err = r.opts.Server.RestoreAccess(ctx, access)
		}
		if err != nil {
			return err
		}
		return r.threads.Start(ctx)
	})
	if err != nil {
		return err
	}
	if err := r.updateJournal((*journal.Journal).EndDowntime); err != nil {
		return err
	}

	r.replicationSummary = r.describeReplication(ctx)
	return nil
}

// accessAfterRollback returns the client access settings for the server that a rollback has restored. They are those of
// the server that it replaced, except that offline_mode is on if a failed rebuild had left the restored datadir
// offline.
func (r *Rebuild) accessAfterRollback() (mysql.AccessState, error) {
	access := *r.journal.PreviousAccess
	marker, err := mysqld.ReadOfflineMarker(r.opts.StateDir, r.journal.Staged.At(r.journal.Live.Path))
	if marker != nil {
		access.OfflineMode = true
	}
	return access, err
}

// verifyRolledBack checks that the restored server has its former server_uuid and every GTID that it had executed.
func (r *Rebuild) verifyRolledBack(ctx context.Context) error {
	obs := r.observeUntilReachable(ctx, observeTimeout)
	switch {
	case !obs.Reachable:
		return fmt.Errorf("the old server is unreachable: %s", obs.Err)
	case obs.ServerUUID != r.journal.RollbackState.UUID:
		return fmt.Errorf("server_uuid is %s, but the old server had %s", obs.ServerUUID, r.journal.RollbackState.UUID)
	}
	missing, err := gtidset.Subtract(r.journal.RollbackState.Executed, obs.Executed)
	if err == nil && missing != "" {
		err = fmt.Errorf("the old server lacks transactions that it had executed: %s", missing)
	}
	return err
}

// rollbackWatchTime is how long replication is watched after a rollback. The result only goes into the history:
// replication may have been broken on the old datadir, and may break again.
const rollbackWatchTime = 5 * time.Second

// describeReplication waits for rollbackWatchTime, and then describes the state of the replication threads.
func (r *Rebuild) describeReplication(ctx context.Context) string {
	deadline := time.Now().Add(rollbackWatchTime)
	for {
		running, description := threadStatus(r.opts.Server.Observe(ctx))
		if running {
			description = "replication is running"
		}
		if time.Now().After(deadline) || ctx.Err() != nil {
			return description
		}
		_ = retry.Wait(ctx, serverPollInterval)
	}
}

// rollbackSummary returns the history text for a successful rollback.
func (r *Rebuild) rollbackSummary() string {
	summary := fmt.Sprintf("restored the old datadir from rebuild %s; the datadir it replaced is kept as %s",
		r.journal.RollbackID, r.journal.Record.ID)
	if r.replicationSummary != "" {
		summary += "; " + r.replicationSummary
	}
	return summary
}

// rollbackOutcome converts the outcome of a rollback that an operator requested into the one that the history shows. A
// success ([model.Healed]) becomes [model.RolledBack], the value that otherwise marks a failed and reverted rebuild.
// Other outcomes are unchanged.
func rollbackOutcome(outcome model.Result) model.Result {
	if outcome == model.Healed {
		return model.RolledBack
	}
	return outcome
}
