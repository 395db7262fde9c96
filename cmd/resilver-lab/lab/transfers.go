package lab

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"time"
)

// This file has a workload whose transactions change several rows, so that a partial repair or rollback shows.

const (
	transferAccounts = 200
	// transferPause is long enough for four clusters to share two cores.
	transferPause = 400 * time.Millisecond
)

// StartTransferClients is like StartClients, but slower, and every other client also transfers an amount between
// two rows of lab.accounts with each insert. The clients' account may alter that table.
func (c *Cluster) StartTransferClients(ctx context.Context, count int) (*Clients, error) {
	if _, err := c.createClientAccount(ctx); err != nil {
		return nil, err
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}

	rows := make([]string, transferAccounts)
	for id := range rows {
		rows[id] = fmt.Sprintf("(%d, 0, 0)", id)
	}
	err = primary.ExecSQL(ctx,
		"CREATE TABLE lab.accounts (id INT NOT NULL PRIMARY KEY, balance BIGINT NOT NULL, debits BIGINT NOT NULL)",
		"INSERT INTO lab.accounts VALUES "+strings.Join(rows, ", "),
		"GRANT ALTER ON lab.* TO "+clientAccount)
	if err != nil {
		return nil, err
	}

	c.hangInjected.Store(true) // enables the standby clients, because these few may all hang on a former primary
	return c.startClients(ctx, count, workload{pause: transferPause, retryPause: transferPause, writes: []writeFunc{transfer, insertRow}})
}

// transfer commits a transaction that moves an amount between two rows of lab.accounts, and inserts the row id into
// lab.writes.
func transfer(ctx context.Context, conn *sql.Conn, id uint64) error {
	ctx, cancel := context.WithTimeout(ctx, clientCommitTimeout)
	defer cancel()

	from := id % transferAccounts
	to := (id*7 + 1) % transferAccounts
	return execAll(ctx, conn, "BEGIN",
		fmt.Sprintf("UPDATE lab.accounts SET balance = balance - %d, debits = debits + 1 WHERE id = %d", id, from),
		fmt.Sprintf("UPDATE lab.accounts SET balance = balance + %d WHERE id = %d", id, to),
		fmt.Sprintf("INSERT INTO lab.writes (id, sum, body) VALUES (%d, 0, 'transfer')", id),
		"COMMIT")
}

// CheckTransfers returns an error if the node has only a part of a transfer.
func (n *Node) CheckTransfers(ctx context.Context) error {
	rows, err := n.QueryRows(ctx, "SELECT SUM(balance) AS balance, SUM(debits) AS debits,"+
		" (SELECT COUNT(*) FROM lab.writes WHERE body = 'transfer') AS transfers FROM lab.accounts")
	if err != nil {
		return err
	}

	total := rows[0]
	if total["balance"] != "0" || total["debits"] != total["transfers"] {
		return fmt.Errorf("%s has partial transfers: the balances add up to %s, with %s debits for %s transfers",
			n.Name, total["balance"], total["debits"], total["transfers"])
	}
	return nil
}
