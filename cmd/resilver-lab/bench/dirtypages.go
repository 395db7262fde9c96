package bench

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

const (
	// pageBytes is InnoDB's default page size, which the lab's servers use.
	pageBytes = 16 << 10
	// rowsPerTransaction is the number of rows in each UPDATE that dirties pages.
	rowsPerTransaction = 1000
	// flushTimeout is how long a server may take to flush its dirty pages.
	flushTimeout = 2 * time.Minute
)

// withDirtyPages wraps a measurement so that it starts with about half of the replica's buffer pool dirty, and records
// the actual number of pages in dirtyPages. An idle or freshly started server has nothing to flush at shutdown, which
// is unrealistic for production.
func (tb *testbed) withDirtyPages(dirtyPages Figure, inner measurement) measurement {
	return tb.newMeasurement(inner.name, func(ctx context.Context) error {
		if err := runInOrder(ctx, tb.updateScatteredRows, tb.waitUntilSettled); err != nil {
			return err
		}
		count, err := tb.countDirtyPages(ctx, tb.replica)
		if err != nil {
			return err
		}
		tb.recordValue(dirtyPages, count)

		if err := inner.run(ctx); err != nil {
			return err
		}

		// Flush the other two servers now, so that their flushing does not compete with a later clone.
		for _, node := range []*lab.Node{tb.primary, tb.donor} {
			if err := tb.flushDirtyPages(ctx, node); err != nil {
				return err
			}
		}
		return nil
	})
}

// targetDirtyPages returns the number of pages in half of the buffer pool. A small table may have fewer.
func (tb *testbed) targetDirtyPages() int { return tb.PoolMB * 1_000_000 / 2 / pageBytes }

// updateScatteredRows dirties targetDirtyPages pages by updating evenly spaced rows of the large table on the primary.
func (tb *testbed) updateScatteredRows(ctx context.Context) error {
	totalRows := tb.sizeMB * lab.RowsPerMB
	step := max(1, totalRows/max(1, tb.targetDirtyPages()))

	var statements []string
	for _, where := range whereEveryNthID(step, totalRows, rowsPerTransaction) {
		statements = append(statements, updateBulkRows+where)
	}
	return tb.primary.ExecSQL(ctx, statements...)
}

// updateBulkRows is an UPDATE of the large table, without its WHERE clause.
const updateBulkRows = "UPDATE lab.bulk SET touched = touched + 1"

// whereEveryNthID returns WHERE clauses that together select each multiple of step up to and including maxID.
func whereEveryNthID(step, maxID, idsPerClause int) (clauses []string) {
	var ids []string
	for id := step; id <= maxID; id += step {
		ids = append(ids, strconv.Itoa(id))
	}

	for batch := range slices.Chunk(ids, idsPerClause) {
		clauses = append(clauses, " WHERE id IN ("+strings.Join(batch, ",")+")")
	}
	return clauses
}

// whereEvenlySpacedRows returns WHERE clauses that together select rowCount rows of the large table. The rows are
// equally far from each other and from both ends of the table.
func (tb *testbed) whereEvenlySpacedRows(rowCount, rowsPerClause int) []string {
	step := tb.sizeMB * lab.RowsPerMB / (rowCount + 1)
	return whereEveryNthID(step, step*rowCount, rowsPerClause)
}

// countDirtyPages returns the number of modified pages in a node's buffer pool. A graceful shutdown has to flush them.
// A rebuild does not, because it replaces the datadir.
func (tb *testbed) countDirtyPages(ctx context.Context, node *lab.Node) (float64, error) {
	return tb.sumStatusVariables(ctx, node, "Innodb_buffer_pool_pages_dirty")
}

// fastFlushSettings make a server flush its dirty pages immediately; by default, MariaDB flushes 200 pages per second.
// The order matters, because the first variable of each pair limits the value of the second.
var fastFlushSettings = []struct{ variable, value string }{
	{"innodb_max_dirty_pages_pct_lwm", "0"}, {"innodb_max_dirty_pages_pct", "0"},
	{"innodb_io_capacity_max", "20000"}, {"innodb_io_capacity", "20000"},
}

// flushDirtyPages applies fastFlushSettings until a node has flushed most of its dirty pages.
func (tb *testbed) flushDirtyPages(ctx context.Context, node *lab.Node) error {
	var apply, restore []string
	for _, setting := range fastFlushSettings {
		original, err := node.QueryValue(ctx, "SELECT @@GLOBAL."+setting.variable)
		if err != nil {
			return err
		}
		apply = append(apply, "SET GLOBAL "+setting.variable+" = "+setting.value)
		restore = append(restore, "SET GLOBAL "+setting.variable+" = "+original)
	}
	slices.Reverse(restore)

	if err := node.ExecSQL(ctx, apply...); err != nil {
		return err
	}

	maxRemaining := float64(max(1, tb.targetDirtyPages()/8))
	isFlushed := func(ctx context.Context) (bool, string) {
		pages, err := tb.countDirtyPages(ctx, node)
		return err == nil && pages <= maxRemaining, fmt.Sprint(pages, " ", err)
	}
	if err := lab.Poll(ctx, flushTimeout, slowPollInterval, node.Name+" to flush its dirty pages", isFlushed); err != nil {
		return err
	}

	return node.ExecSQL(ctx, restore...)
}
