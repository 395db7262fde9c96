package rebuild

import "context"

// leaveSemiSync takes the node out of managed semi-sync until the rebuild ends, so that stopping its I/O thread neither
// blocks commits nor misleads a failover. If it fails, the server is unchanged.
func (r *Rebuild) leaveSemiSync(ctx context.Context) (err error) {
	if r.opts.LeaveSemiSync == nil || r.rejoinSemiSync != nil {
		return nil
	}

	if r.rejoinSemiSync, err = r.opts.LeaveSemiSync(ctx); err != nil {
		return outcomef(errCancelled, "safety check semi-sync: %w", err)
	}
	return nil
}

// leaveSemiSyncForRepair takes a MariaDB replica out of semi-sync before a row repair, because MariaDB stops the I/O
// thread as well as the SQL thread to replicate up to a position. On MySQL it does nothing.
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
