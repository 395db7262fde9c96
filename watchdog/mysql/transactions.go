package mysql

import (
	"context"
	"time"

	"resilver/watchdog/model"
)

// transactionsQuery lists InnoDB's open transactions. trx_started is in the host's time zone, regardless of the
// session's.
const transactionsQuery = `SELECT trx_mysql_thread_id AS session, trx_id AS id, CAST(trx_started AS CHAR) AS started,
	trx_rows_modified > 0 AS wrote, TIMESTAMPDIFF(SECOND, trx_started, CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'SYSTEM')) AS seconds
	FROM information_schema.INNODB_TRX`

// ClientTransactions lists the open InnoDB transactions of clients. The server refreshes that list only after no session
// has read it for 100 ms, so a caller that polls faster sees no change.
func (s *Server) ClientTransactions(ctx context.Context) ([]model.Transaction, error) {
	return inSession(ctx, s, func(ss *session) ([]model.Transaction, error) {
		rows, err := ss.query(ctx, "list transactions", transactionsQuery)
		if err != nil || len(rows) == 0 {
			return nil, err
		}
		sessions, err := ss.processList(ctx)
		if err != nil {
			return nil, err
		}

		isClient := map[uint64]bool{}
		for _, p := range sessions {
			isClient[p.id] = ss.isClient(p)
		}
		var open []model.Transaction
		for _, r := range rows {
			if session := r.unsigned("session"); isClient[session] {
				open = append(open, model.Transaction{
					Session:    session,
					ID:         r.text("id"),
					Started:    r.text("started"),
					Age:        time.Duration(r.int("seconds")) * time.Second,
					HasWritten: r.yes("wrote"),
				})
			}
		}
		return open, rows.err()
	})
}
