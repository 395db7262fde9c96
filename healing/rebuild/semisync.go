package rebuild

import "context"

// leaveSemiSync takes the node out of semi-sync replication until the rebuild ends, if resilver manages semi-sync.
// Stopping the node's I/O thread then neither blocks the primary's commits nor misleads a failover. After an error the
// server is unchanged.
//
// A restore stays in semi-sync. Its I/O thread keeps acknowledging commits until the primary is fenced, and there are
// none after that.
func (r *Rebuild) leaveSemiSync(ctx context.Context) (err error) {
	if r.opts.LeaveSemiSync == nil || r.rejoinSemiSync != nil || r.journal.Restore != nil {
		return nil
	}

	if r.rejoinSemiSync, err = r.opts.LeaveSemiSync(ctx); err != nil {
		return outcomef(errCancelled, "safety check semi-sync: %w", err)
	}
	return nil
}

// leaveSemiSyncForRepair takes a MariaDB replica out of semi-sync before a row repair. The repair replicates only up to
// a given position. At that position MariaDB stops the I/O thread too, so the replica could no longer acknowledge the
// primary's commits. On MySQL it does nothing.
func (r *Rebuild) leaveSemiSyncForRepair(ctx context.Context) error {
	if r.facts.Self.Flavor != "mariadb" {
		return nil
	}
	return r.leaveSemiSync(ctx)
}

// returnToSemiSync lets a node that this rebuild took out of semi-sync acknowledge transactions again, once it has
// caught up. It does nothing if the node was not taken out.
func (r *Rebuild) returnToSemiSync() {
	if r.rejoinSemiSync != nil {
		r.rejoinSemiSync()
		r.rejoinSemiSync = nil
	}
}
