package lab

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"resilver/cmd/resilver-lab/ledger"
)

// writesQuery selects the rows of [Load], [Clients] and [Application].
const writesQuery = "SELECT id, CRC32(body) FROM lab.writes"

// LedgerRows runs [ledger.QueryRows] as root.
func (n *Node) LedgerRows(ctx context.Context, query string) (rows ledger.Rows, err error) {
	err = n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
		rows, err = ledger.QueryRows(ctx, conn, query)
		return err
	})
	return rows, err
}

// MissingRows returns the commits whose rows the node lacks in lab.writes.
func (n *Node) MissingRows(ctx context.Context, commits ledger.Commits) (ledger.Commits, error) {
	rows, err := n.LedgerRows(ctx, writesQuery)
	if err != nil {
		return nil, err
	}
	return commits.Missing(rows), nil
}

// timedCommitPause separates the commits of TimeCommits.
const timedCommitPause = 2 * time.Millisecond

// TimeCommits commits one statement after another in one session, and returns their timings. It stops when ctx is
// cancelled, or when a statement fails or exceeds timeout. It lets the last commit finish, because that may be the
// slowest.
func (n *Node) TimeCommits(ctx context.Context, timeout time.Duration, statement func(turn int) string) (ledger.Commits, error) {
	var writes ledger.Ledger
	detached := context.WithoutCancel(ctx)

	err := n.WithSession(detached, func(_ context.Context, conn *sql.Conn) error {
		for turn := 0; ctx.Err() == nil; turn++ {
			text := statement(turn)
			timeoutCtx, cancel := context.WithTimeout(detached, timeout)

			write := writes.Begin()
			_, err := conn.ExecContext(timeoutCtx, text)
			writes.Record(write, err)
			cancel()
			if err != nil {
				return fmt.Errorf("commit a row: %w", err)
			}

			_ = Sleep(ctx, timedCommitPause) // the loop checks ctx
		}
		return nil
	})
	return writes.Commits(), err
}
