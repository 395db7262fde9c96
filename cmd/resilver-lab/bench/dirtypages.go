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
	// rowsAtOnce are changed by one transaction.
	rowsAtOnce = 1000
	// written is how long the other servers get to write out what was changed.
	written = 2 * time.Minute
)

// used measures a replica in use: one that has just started, or has not been
// written to, has nothing to write when it ends, which no server in service
// can say. Rows spread over the whole table are changed at the primary, one in
// each of as many pages as half of the buffer pool holds; the replica has
// applied them, and how many pages it had not written is noted. Afterwards the
// other two write theirs, so that no later copy competes with it.
func (s *site) used(dirty Figure, m measure) measure {
	return measure{s, m.name, func(ctx context.Context) error {
		if err := inTurn(ctx, s.change, s.settled); err != nil {
			return err
		}
		pages, err := s.dirtyPages(ctx, s.replica)
		if err != nil {
			return err
		}
		s.note(dirty, pages)
		if err := m.run(ctx); err != nil {
			return err
		}
		for _, n := range []*lab.Node{s.primary, s.donor} {
			if err := s.writeOut(ctx, n); err != nil {
				return err
			}
		}
		return nil
	}}
}

// changedPages is how many pages are changed where the table has them.
func (s *site) changedPages() int { return s.PoolMB * 1_000_000 / 2 / pageBytes }

// change updates rows at equal distances, over the whole table.
func (s *site) change(ctx context.Context) error {
	rows := s.mb * lab.RowsPerMB
	var statements []string
	for _, where := range scattered(max(1, rows/max(1, s.changedPages())), rows, rowsAtOnce) {
		statements = append(statements, touch+where)
	}
	return s.primary.SQL(ctx, statements...)
}

const touch = "UPDATE lab.bulk SET touched = touched + 1"

// scattered are conditions for rows at equal distances, up to one, so many in each.
func scattered(apart, upto, atOnce int) (out []string) {
	var ids []string
	for id := apart; id <= upto; id += apart {
		ids = append(ids, strconv.Itoa(id))
	}
	for some := range slices.Chunk(ids, atOnce) {
		out = append(out, " WHERE id IN ("+strings.Join(some, ",")+")")
	}
	return out
}

// spread are conditions for n rows at equal distances from each other and from the table's
// ends, so many in each.
func (s *site) spread(n, atOnce int) []string {
	apart := s.mb * lab.RowsPerMB / (n + 1)
	return scattered(apart, apart*n, atOnce)
}

// dirtyPages is how many pages of a server's buffer pool differ from its
// files: a graceful end writes them, a rebuild leaves them to the datadir that
// is set aside.
func (s *site) dirtyPages(ctx context.Context, n *lab.Node) (float64, error) {
	return s.status(ctx, n, "Innodb_buffer_pool_pages_dirty")
}

// eager are settings by which a server writes its changed pages at once, in
// the order in which they can be set: each bounds the next. MariaDB's pace is
// 200 pages a second by default.
var eager = [][2]string{
	{"innodb_max_dirty_pages_pct_lwm", "0"}, {"innodb_max_dirty_pages_pct", "0"},
	{"innodb_io_capacity_max", "20000"}, {"innodb_io_capacity", "20000"},
}

// writeOut has a server write most of its changed pages now.
func (s *site) writeOut(ctx context.Context, n *lab.Node) error {
	var set, restore []string
	for _, v := range eager {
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
	err := lab.Poll(ctx, written, slowPace, n.Name+" to flush its dirty pages", func(ctx context.Context) (bool, string) {
		pages, err := s.dirtyPages(ctx, n)
		return err == nil && pages <= float64(max(1, s.changedPages()/8)), fmt.Sprint(pages, " ", err)
	})
	if err != nil {
		return err
	}
	return n.SQL(ctx, restore...)
}
