//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// randomWriter changes random tables on the primary, and remembers the number of each write that may have been
// committed.
type randomWriter struct {
	primary  *lab.Node
	tables   []*randomTable
	siblings []*randomTable // the tables to which rows have been moved

	mu      sync.Mutex
	last    uint64
	wrote   map[string]map[uint64]bool // by table
	commits int
	refused error // the last one
}

// lenientSession allows the values that strict SQL mode refuses.
const lenientSession = "SET SESSION sql_mode = '', time_zone = '+00:00'"

// generatedKeySetting gives tables without a primary key an invisible one.
var generatedKeySetting = map[string]string{lab.MySQL: ", sql_generate_invisible_primary_key = ON"}

func (w *randomWriter) next() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last++
	return w.last
}

// commit runs one transaction with a numbered statement for each table.
func (w *randomWriter) commit(ctx context.Context, conn *sql.Conn, tables []*randomTable, statement func(t *randomTable, write uint64) string) error {
	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	numbers := map[string]uint64{}
	for _, t := range tables {
		numbers[t.name] = w.next()
		if _, err := tx.ExecContext(ctx, statement(t, numbers[t.name])); err != nil {
			return errors.Join(err, tx.Rollback())
		}
	}
	w.mu.Lock()
	for table, n := range numbers {
		if w.wrote[table] == nil {
			w.wrote[table] = map[uint64]bool{}
		}
		w.wrote[table][n] = true
	}
	w.commits++
	w.mu.Unlock()
	return tx.Commit()
}

// fill creates and populates the tables.
func (w *randomWriter) fill(ctx context.Context, r *rand.Rand) error {
	return w.primary.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		if _, err := conn.ExecContext(ctx, lenientSession+generatedKeySetting[w.primary.Engine()]); err != nil {
			return err
		}
		for _, t := range w.tables {
			if _, err := conn.ExecContext(ctx, t.create); err != nil {
				return fmt.Errorf("%s: %w", t.create, err)
			}
			for left := t.rows; left > 0; left -= 50 {
				if err := w.commit(ctx, conn, []*randomTable{t}, func(t *randomTable, n uint64) string { return t.insert(r, n, min(left, 50)) }); err != nil {
					return fmt.Errorf("fill %s: %w", t.create, err)
				}
			}
		}
		return nil
	})
}

// run writes until ctx is cancelled. It ignores writes that the server refuses.
func (w *randomWriter) run(ctx context.Context, r *rand.Rand) error {
	err := w.primary.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		if _, err := conn.ExecContext(ctx, lenientSession); err != nil {
			return err
		}
		for ctx.Err() == nil {
			var some []*randomTable
			for _, i := range r.Perm(len(w.tables))[:1+r.IntN(2)] {
				some = append(some, w.tables[i])
			}
			if err := w.commit(ctx, conn, some, func(t *randomTable, n uint64) string { return t.change(r, n) }); err != nil {
				w.refused = err
			}
			_ = lab.Sleep(ctx, time.Duration(r.IntN(300))*time.Millisecond)
		}
		return nil
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// start writes in the background until stop is called, which returns the writer's error.
func (w *randomWriter) start(ctx context.Context, r *rand.Rand) (stop func() error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
	done := make(chan error, 1)
	go func() { done <- w.run(ctx, r) }()
	return sync.OnceValue(func() error {
		cancel()
		return <-done
	})
}
