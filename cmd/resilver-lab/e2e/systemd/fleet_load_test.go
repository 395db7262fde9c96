//go:build proof

package systemd

import (
	"context"
	"fmt"
	"time"

	"resilver/cmd/resilver-lab/ledger"
)

// startLoad writes steadily to the primary until the test ends.
func (f *fleet) startLoad() *ledger.Writer {
	insert := func(id uint64) string {
		return fmt.Sprintf("INSERT INTO app.writes VALUES (%d, 'row %[1]d, %s')", id, time.Now())
	}

	l := ledger.StartWriter(context.WithoutCancel(f.t.Context()), 20*time.Millisecond, insert, f.db[0])
	f.t.Cleanup(l.Stop)
	return l
}

// requireEqualData pauses the writes, and compares the application's tables by checksum. Every acknowledged row must be
// on every node.
func (f *fleet) requireEqualData(l *ledger.Writer) {
	f.t.Helper()
	ctx := f.t.Context()
	lock, err := f.db[0].Conn(ctx)
	f.must(err)
	defer func() { _ = lock.Close() }()
	_, err = lock.ExecContext(ctx, "FLUSH TABLES WITH READ LOCK")
	f.must(err)
	defer func() { _, _ = lock.ExecContext(ctx, "UNLOCK TABLES") }()
	want := l.Commits()
	if len(want) == 0 {
		f.t.Fatal("not one row was acknowledged")
	}
	var position, first string
	f.must(lock.QueryRowContext(ctx, f.engine.position).Scan(&position))
	for i, name := range f.names {
		if i > 0 {
			var reached int
			f.must(f.db[i].QueryRowContext(ctx, f.engine.reached, position).Scan(&reached))
			if reached != 0 {
				f.t.Fatalf("%s has not caught up with %s", name, position)
			}
		}
		sums := ""
		for _, table := range []string{"app.bulk", "app.faults", "app.writes"} {
			var sum string
			f.must(f.db[i].QueryRowContext(ctx, "CHECKSUM TABLE "+table+" EXTENDED").Scan(new(string), &sum))
			sums += table + " " + sum + "\n"
		}
		if i == 0 {
			first = sums
		} else if sums != first {
			f.t.Errorf("%s differs from the primary: %s instead of %s", name, sums, first)
		}

		rows, err := ledger.QueryRows(ctx, f.db[i], "SELECT id FROM app.writes")
		f.must(err)
		if lost := want.Missing(rows); len(lost) > 0 {
			f.t.Errorf("%s lacks %d of %d acknowledged rows, the first is %+v", name, len(lost), len(want), lost[0])
		}
	}
	f.t.Logf("all nodes are equal, with %d acknowledged rows", len(want))
}

func (f *fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}
