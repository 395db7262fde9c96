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

// Update takes a sample of the applier's work, and sets AdvancedAt to now if it has made progress. A statement that
// modifies no rows, such as ALTER TABLE, counts as progress for as long as the mysqld process is busy.
func (p *ApplyProgress) Update(executed string, work mysql.ApplierWork, processIsBusy bool, now time.Time) {
	// The row count falls and rises again when a transaction is retried, so only a new maximum is progress.
	committed := executed != p.executed
	if committed || work.RowsModified > p.rows {
		p.executed = executed
		p.rows = work.RowsModified
		p.AdvancedAt = now
	}

	if work.RunsStatement && processIsBusy {
		p.AdvancedAt = now
	}
}
