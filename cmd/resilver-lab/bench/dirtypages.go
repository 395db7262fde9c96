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
	// pageBytes is InnoDB's default page size, the labs' own.
	pageBytes = 16 << 10
	// rowsPerTransaction are changed by one transaction.
	rowsPerTransaction = 1000
	// flushTimeout is how long the other servers get to write out what was changed.
	flushTimeout = 2 * time.Minute
)

// withDirtyPages measures a replica in use: one that has just started, or has not been
// written to, has nothing to write when it ends, which no server in service
// can say. Rows spread over the whole table are changed at the primary, one in
// each of as many pages as half of the buffer pool holds; the replica has
// applied them, and how many pages it had not written is noted. Afterwards the
// other two write theirs, so that no later copy competes with it.
func (s *testbed) withDirtyPages(dirty Figure, m measurement) measurement {
	return measurement{s, m.name, func(ctx context.Context) error {
		if err := runInOrder(ctx, s.updateScatteredRows, s.waitUntilSettled); err != nil {
			return err
		}
		pages, err := s.countDirtyPages(ctx, s.replica)
		if err != nil {
			return err
		}
		s.recordValue(dirty, pages)
		if err := m.run(ctx); err != nil {
			return err
		}
		for _, n := range []*lab.Node{s.primary, s.donor} {
			if err := s.flushDirtyPages(ctx, n); err != nil {
				return err
			}
		}
		return nil
	}}
}

// targetDirtyPages is how many pages are changed where the table has them.
func (s *testbed) targetDirtyPages() int { return s.PoolMB * 1_000_000 / 2 / pageBytes }

// updateScatteredRows updates rows at equal distances, over the whole table.
func (s *testbed) updateScatteredRows(ctx context.Context) error {
	rows := s.sizeMB * lab.RowsPerMB
	var statements []string
	for _, where := range whereEveryNthID(max(1, rows/max(1, s.targetDirtyPages())), rows, rowsPerTransaction) {
		statements = append(statements, updateBulkRows+where)
	}
	return s.primary.SQL(ctx, statements...)
}

const updateBulkRows = "UPDATE lab.bulk SET touched = touched + 1"

// whereEveryNthID are conditions for rows at equal distances, up to one, so many in each.
func whereEveryNthID(apart, upto, atOnce int) (out []string) {
	var ids []string
	for id := apart; id <= upto; id += apart {
		ids = append(ids, strconv.Itoa(id))
	}
	for some := range slices.Chunk(ids, atOnce) {
		out = append(out, " WHERE id IN ("+strings.Join(some, ",")+")")
	}
	return out
}

// whereEvenlySpacedRows are conditions for n rows at equal distances from each other and from the table's
// ends, so many in each.
func (s *testbed) whereEvenlySpacedRows(n, atOnce int) []string {
	apart := s.sizeMB * lab.RowsPerMB / (n + 1)
	return whereEveryNthID(apart, apart*n, atOnce)
}

// countDirtyPages is how many pages of a server's buffer pool differ from its
// files: a graceful end writes them, a rebuild leaves them to the datadir that
// is set aside.
func (s *testbed) countDirtyPages(ctx context.Context, n *lab.Node) (float64, error) {
	return s.sumStatusVariables(ctx, n, "Innodb_buffer_pool_pages_dirty")
}

// fastFlushSettings are settings by which a server writes its changed pages at once, in
// the order in which they can be set: each bounds the next. MariaDB's pace is
// 200 pages a second by default.
var fastFlushSettings = [][2]string{
	{"innodb_max_dirty_pages_pct_lwm", "0"}, {"innodb_max_dirty_pages_pct", "0"},
	{"innodb_io_capacity_max", "20000"}, {"innodb_io_capacity", "20000"},
}

// flushDirtyPages has a server write most of its changed pages now.
func (s *testbed) flushDirtyPages(ctx context.Context, n *lab.Node) error {
	var set, restore []string
	for _, v := range fastFlushSettings {
		before, err := n.Value(ctx, "SELECT @@GLOBAL."+v[0])
		if err != nil {
			return err
		}
		set = append(set, "SET GLOBAL "+v[0]+" = "+v[1])
		restore = append([]string{"SET GLOBAL " + v[0] + " = " + before}, restore...)
	}
	if err := n.SQL(ctx, set...); err != nil {
		return err
	}
	err := lab.Poll(ctx, flushTimeout, slowPollInterval, n.Name+" to flush its dirty pages", func(ctx context.Context) (bool, string) {
		pages, err := s.countDirtyPages(ctx, n)
		return err == nil && pages <= float64(max(1, s.targetDirtyPages()/8)), fmt.Sprint(pages, " ", err)
	})
	if err != nil {
		return err
	}
	return n.SQL(ctx, restore...)
}
