package rebuild

import (
	"context"
	"fmt"
	"time"

	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/healing/rows/schemadiff"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// A clone must have every schema, table, index and routine of the primary. DDL on the primary during cloning must
// not fail that check, so only objects that are equal in two snapshots of the primary count. The first is taken
// before cloning, and the donor must have caught up with it. The second is taken only if the clone lacks something.
// After a role change, it is taken from the new primary.
//
// That check shows that the donor is fit. It says nothing about the objects that DDL touched. For those, the clone must
// be self-contained: it must come with its own record of the tables that existed at its GTID.

// snapshotPrimarySchema stores the primary's list of schema objects in r.primarySchema, for checking the clone later.
// It rejects a donor that lacks any of them before anything is cloned.
func (r *Rebuild) snapshotPrimarySchema(ctx context.Context) error {
	primary := r.journal.Primary
	snapshot, err := r.fetchSchema(ctx, primary)
	if err != nil {
		return outcomef(errCancelled, "list the primary's tables: %w", err)
	}

	r.primarySchema = &snapshot
	return r.checkDonorSchema(ctx, primary, snapshot)
}

// checkCloneSchema returns an error if the clone lacks schema objects, such as tables, that the primary has. db is the
// temporary mysqld that runs on the clone. The clone is compared with r.primarySchema, the primary's list of objects
// from before cloning. Objects that have changed on the primary since then are ignored. The error is a [donorError] if
// the donor lacks objects too.
func (r *Rebuild) checkCloneSchema(ctx context.Context, db *mysql.Server) error {
	if r.primarySchema == nil {
		return nil
	}

	primary := r.journal.Primary
	cloneSchema, err := db.SchemaSnapshot(ctx)
	if err != nil {
		return err
	}

	latestPrimarySchema := *r.primarySchema
	if len(latestPrimarySchema.Missing(cloneSchema)) > 0 { // contact the primary only if necessary: it may be down
		if r.survivesRoleChange() { // the primary may have changed without cancelling this step
			if err := r.awaitAndAdoptPrimary(ctx); err != nil {
				return err
			}
			primary = r.journal.Primary
		}
		if latestPrimarySchema, err = r.fetchSchema(ctx, primary); err != nil {
			return outcomef(errCancelled, "list the primary's tables: %w", err)
		}
	}

	stable := r.primarySchema.UnchangedIn(latestPrimarySchema)
	missing := stable.Missing(cloneSchema)
	if len(missing) > 0 {
		if err := r.checkDonorSchema(ctx, primary, latestPrimarySchema); err != nil {
			return err
		}

		// If DDL has run, it may have changed these objects, and changed them back after the clone's GTID.
		if !r.staged.SelfContained || !r.primarySchema.DDLRanUntil(latestPrimarySchema) {
			return outcomef(errCancelled, "%w: it lacks objects that both the primary and the donor have: %s",
				errIncomplete, model.AbbreviateList(missing))
		}
	}

	return r.updateJournal(func(j *journal.Journal) {
		j.Record.SchemaCheck = &model.SchemaCheck{Primary: primary, Objects: len(stable.Hashes) - len(missing)}
	})
}

// checkDonorSchema returns a [donorError] if the donor lacks schema objects, such as tables, that the primary has. The
// parameter primary is the primary's node name, and snapshot is that node's list of schema objects.
func (r *Rebuild) checkDonorSchema(ctx context.Context, primary string, snapshot model.SchemaSnapshot) error {
	donor := r.journal.Record.Donor
	if donor == primary {
		return nil
	}

	comparison := schemadiff.Comparison{
		Timeout: policy.GuardRetryTimeout + r.opts.Policy().Donor.MaxLag,
		Primary: func(ctx context.Context) (model.SchemaSnapshot, error) { return r.fetchSchema(ctx, primary) },
		Replica: func(ctx context.Context) (model.SchemaSnapshot, error) { return r.fetchSchema(ctx, donor) },
		Observe: func(ctx context.Context) (state.Observation, error) {
			peer, err := preflight.FetchPeerState(ctx, r.opts.Peers, donor)
			return peer.Observation, err
		},
	}

	missing, err := comparison.Missing(ctx, snapshot)
	switch {
	case err != nil:
		return outcomef(errCancelled, "list the donor's tables: %w", err)
	case len(missing) > 0:
		return &donorError{err: fmt.Errorf("%s lacks objects that the primary has: %s",
			donor, model.AbbreviateList(missing))}
	}
	return nil
}

// fetchSchema returns a node's list of schema objects. It omits the schemas and tables that replicas need not have
// (r.opts.PrimaryOnly). It retries a failed request for up to peerRetryTimeout.
func (r *Rebuild) fetchSchema(ctx context.Context, node string) (snapshot model.SchemaSnapshot, err error) {
	err = retry.Until(ctx, r.peerRetryTimeout(), time.Second, func() (bool, error) {
		snapshot, err = r.opts.Peers.Structure(ctx, node)
		snapshot = snapshot.Without(r.opts.PrimaryOnly)
		return err == nil, err
	})
	return snapshot, err
}
