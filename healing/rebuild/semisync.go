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

// leaveSemiSyncForRepair is needed only on MariaDB, which stops both threads to replicate up to a position.
func (r *Rebuild) leaveSemiSyncForRepair(ctx context.Context) error {
	if r.facts.Self.Flavor != "mariadb" {
		return nil
	}
	return r.leaveSemiSync(ctx)
}

// returnToSemiSync lets the node acknowledge again once it has caught up.
func (r *Rebuild) returnToSemiSync() {
	if r.rejoinSemiSync != nil {
		r.rejoinSemiSync()
		r.rejoinSemiSync = nil
	}
}
