package mysqld

import (
	"time"

	"resilver/watchdog/mysql"
)

// ApplyProgress distinguishes an applier (SQL thread) that is working on a large transaction from one that has stalled.
type ApplyProgress struct {
	AdvancedAt time.Time // when the applier last made progress

	executed string // the executed GTID set at the last progress
	rows     uint64 // the most rows that the current transaction has modified
}

// Update sets AdvancedAt to now if the replication applier has made progress since the last call. Progress means that
// executedGTIDs has changed, or that the current transaction has modified more rows. A statement that modifies no rows,
// such as ALTER TABLE, counts as progress for as long as the mysqld process is busy.
func (p *ApplyProgress) Update(executedGTIDs string, work mysql.ApplierWork, processIsBusy bool, now time.Time) {
	// The row count falls and rises again when a transaction is retried, so only a new maximum is progress.
	committed := executedGTIDs != p.executed
	if committed || work.RowsModified > p.rows {
		p.executed = executedGTIDs
		p.rows = work.RowsModified
		p.AdvancedAt = now
	}

	if work.RunsStatement && processIsBusy {
		p.AdvancedAt = now
	}
}
