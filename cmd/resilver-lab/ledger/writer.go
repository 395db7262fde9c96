package ledger

import (
	"context"
	"database/sql"
	"sync"
	"time"

	"resilver/watchdog/sys/retry"
)

// Writer inserts rows at a steady pace, and continues after errors.
type Writer struct {
	Ledger

	statement func(id uint64) string
	cancel    context.CancelFunc
	running   sync.WaitGroup
}

// StartWriter starts one client for each of pools; a pool may be given more than once. statement returns the INSERT
// of a row, and pause separates a client's writes.
func StartWriter(ctx context.Context, pause time.Duration, statement func(id uint64) string, pools ...*sql.DB) *Writer {
	ctx, cancel := context.WithCancel(ctx)
	w := &Writer{statement: statement, cancel: cancel}

	for _, pool := range pools {
		w.running.Go(func() {
			for retry.Wait(ctx, pause) == nil {
				_ = w.Insert(ctx, pool) // Insert records the error in the ledger
			}
		})
	}
	return w
}

// Insert writes one more row over the given connection, and records the outcome.
func (w *Writer) Insert(ctx context.Context, conn Conn) error {
	write := w.Begin()
	_, err := conn.ExecContext(ctx, w.statement(write.ID))
	w.Record(write, err)
	return err
}

// Stop cancels the clients and waits for them. It may be called twice.
func (w *Writer) Stop() {
	w.cancel()
	w.running.Wait()
}
