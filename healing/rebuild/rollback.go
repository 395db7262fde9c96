package rebuild

import (
	"context"
	"fmt"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// A rollback needs no copy: it puts the datadir in place that the last rebuild set aside. That is
// swapped from where it lies, in quarantine, so that before the exchange and after the way back
// nothing of it has been touched. The datadir that was in service takes its place there, and a
// second rollback goes forward again.

// preflightRollback asks the guards under the lease, and writes down which datadir
// is exchanged for which.
func (r *Rebuild) preflightRollback(ctx context.Context) error {
	if err := journal.ReserveSpace(r.opts.StateDir); err != nil {
		return err
	}
	err := r.requireGuards(ctx, policy.AtPreflight, allFacts)
	if err == nil {
		err = r.recordServerConfig(ctx)
	}
	if err != nil {
		return err
	}
	facts := r.facts
	if r.staging, err = datadir.StagingAreaFor(facts.Self.Datadir, r.opts.StagingDir); err != nil {
		return err
	}
	if err := r.skipKnownDataless(ctx, facts, r.opts.Server); err != nil {
		return err
	}
	own, err := r.localTablespaces(ctx)
	if err != nil {
		return err
	}
	kept, swap, err := preflight.PlanRollback(r.staging, r.journal.Paths, facts.Self, own)
	if err == nil && kept.ID != facts.Quarantined.ID {
		err = fmt.Errorf("the newest old datadir is now %s (was %s)", kept.ID, facts.Quarantined.ID)
	}
	if err != nil {
		return outcomef(errCancelled, "safety check old-datadir: %w", err)
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Live, j.DatadirInfo, j.ExternalDirs, j.ExternalTablespaces = r.staging.Live.Ref, r.staging.Live, swap.Dirs, swap.Tablespaces
		j.RollbackID, j.Staged, j.RollbackState, j.Executed = kept.ID, kept.Ref, kept.ServerState, kept.ServerState.Executed
		j.StagingDir, j.UUID, j.Flavor = r.opts.StagingDir, facts.Self.ServerUUID, facts.Self.Flavor
		j.Primary = state.RoleOf(r.opts.Cluster.View(), r.opts.Node, r.opts.Policy().MaxReportAge).Primary
	})
}

// startRolledBack boots the old server, and wants it to be what it was: by its
// identity, closed to writers, with all that it had executed. Then it is opened
// as far as the one before it was open, and replicates as it did.
// Its start is the only test: a rehearsal, without its binary log, could lose what crash recovery finds
// there. Killed without innodb_flush_log_at_trx_commit=1 it may lack rows that its GTIDs name, unnoticed.
func (r *Rebuild) startRolledBack(ctx context.Context) error {
	if err := r.start(ctx); err != nil {
		return err
	}
	err := r.retryWhileUnavailable(ctx, r.opts.VerifyStall, func() error {
		if err := r.verifyRolledBack(ctx); err != nil {
			return err
		}
		open, err := r.accessAfterRollback()
		if err == nil {
			err = r.opts.Server.RestoreAccess(ctx, open)
		}
		if err != nil {
			return err
		}
		return r.opts.Server.StartReplica(ctx)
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

// accessAfterRollback is how open the server was that is away now, but for one that a
// failed rebuild had left closed to clients: that one stays so.
func (r *Rebuild) accessAfterRollback() (mysql.AccessState, error) {
	open := *r.journal.PreviousAccess
	note, err := mysqld.ReadOfflineMarker(r.opts.StateDir, r.journal.Staged.At(r.journal.Live.Path))
	if note != nil {
		open.OfflineMode = true
	}
	return open, err
}

func (r *Rebuild) verifyRolledBack(ctx context.Context) error {
	obs := r.observe(ctx, observeTimeout)
	switch {
	case !obs.Reachable:
		return fmt.Errorf("the old server is unreachable: %s", obs.Err)
	case obs.ServerUUID != r.journal.RollbackState.UUID:
		return fmt.Errorf("server_uuid is %s, but the old server had %s", obs.ServerUUID, r.journal.RollbackState.UUID)
	}
	lacks, err := r.opts.Server.GTIDSubtract(ctx, r.journal.RollbackState.Executed, obs.Executed)
	if err == nil && lacks != "" {
		err = fmt.Errorf("the old server lacks transactions that it had executed: %s", lacks)
	}
	return err
}

// rollbackWatchTime is how long the old server's threads are watched, for the
// record alone: it may have been broken, and be so again.
const rollbackWatchTime = 5 * time.Second

func (r *Rebuild) describeReplication(ctx context.Context) string {
	deadline := time.Now().Add(rollbackWatchTime)
	for {
		both, state := threadStatus(r.opts.Server.Observe(ctx))
		if both {
			state = "replication is running"
		}
		if time.Now().After(deadline) || ctx.Err() != nil {
			return state
		}
		_ = retry.Wait(ctx, serverPollInterval)
	}
}

// rollbackSummary is what history says of a rollback that was done.
func (r *Rebuild) rollbackSummary() string {
	said := fmt.Sprintf("restored the old datadir from rebuild %s; the datadir it replaced is kept as %s", r.journal.RollbackID, r.journal.Record.ID)
	if r.replicationSummary != "" {
		said += "; " + r.replicationSummary
	}
	return said
}

// rollbackOutcome: what brings a rebuild to naught is what a rollback is for.
func rollbackOutcome(of model.Result) model.Result {
	if of == model.Healed {
		return model.RolledBack
	}
	return of
}

// checkSourceUnchanged says that a server replicates from a source that this rebuild
// did not give it. An old one starts with the source that it had.
func (r *Rebuild) checkSourceUnchanged(obs state.Observation) error {
	if r.journal.RollbackID != "" {
		return nil
	}
	for _, src := range obs.Sources {
		if src.User != r.journal.Source.User {
			return fmt.Errorf("%w: it replicates from %s as %s", errInUse, src.Address(), src.User)
		}
	}
	return nil
}
