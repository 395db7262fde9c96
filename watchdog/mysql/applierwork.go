package mysql

import "context"

// ApplierWork shows whether replication advances within one transaction.
type ApplierWork struct {
	// RowsModified counts the rows that the replication threads have changed and not yet committed.
	RowsModified uint64
	// RunsStatement is true if one of them executes a statement, such as ALTER TABLE, and waits for no lock.
	RunsStatement bool
}

// ApplierWork reads the work in progress of the replication threads. The server refreshes its list of transactions only
// after no session has read it for 100 ms, so a caller that polls faster sees no change in RowsModified.
func (s *Server) ApplierWork(ctx context.Context) (ApplierWork, error) {
	return inSession(ctx, s, func(ss *session) (work ApplierWork, err error) {
		sessions, err := ss.processList(ctx)
		if err != nil {
			return work, err
		}
		replicationThreads := map[uint64]bool{}
		for _, p := range sessions {
			if p.user == "system user" {
				replicationThreads[p.id] = true
				if p.query != "" && !p.isBlocked() {
					work.RunsStatement = true
				}
			}
		}

		rows, err := ss.query(ctx, "list transactions",
			"SELECT trx_mysql_thread_id AS session, trx_rows_modified AS modified FROM information_schema.INNODB_TRX")
		if err != nil {
			return work, err
		}
		for _, r := range rows {
			if replicationThreads[r.unsigned("session")] {
				work.RowsModified += r.unsigned("modified")
			}
		}
		return work, rows.err()
	})
}
