//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
)

// steadyWriter is a client that writes continuously, with a new connection for each row.
type steadyWriter struct {
	t      *testing.T
	gate   sync.Mutex    // held while it pauses
	writes ledger.Ledger // Node is the server_id
}

func writeThrough(t *testing.T, address string) *steadyWriter {
	t.Helper()
	conf := mysql.NewConfig()
	conf.User, conf.Passwd, conf.Net, conf.Addr, conf.DBName = "writer", "writes", "tcp", address, "lab"
	conf.Timeout, conf.ReadTimeout = 5*time.Second, 10*time.Second
	conf.Logger = &mysql.NopLogger{}
	connector, err := mysql.NewConnector(conf)
	must(t, err)
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(0)
	w := &steadyWriter{t: t}
	ctx, cancel := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	writing.Go(func() {
		for ctx.Err() == nil {
			w.gate.Lock()
			w.insert(context.WithoutCancel(ctx), db)
			w.gate.Unlock()
			time.Sleep(10 * time.Millisecond)
		}
	})
	t.Cleanup(func() {
		cancel()
		writing.Wait()
		_ = db.Close()
	})
	return w
}

// insert writes one row, and records which server received it.
func (w *steadyWriter) insert(ctx context.Context, db *sql.DB) {
	conn, err := db.Conn(ctx)
	if err != nil {
		w.writes.RecordLoginFailure(0, err)
		return
	}
	defer conn.Close()

	write := w.writes.Begin()
	err = conn.QueryRowContext(ctx, "SELECT @@server_id").Scan(&write.Node)
	if err == nil {
		_, err = conn.ExecContext(ctx, "INSERT INTO through VALUES (?, @@server_id)", write.ID)
	}
	w.writes.Record(write, err)
}

// pause holds the writer between two rows, until goOn is called.
func (w *steadyWriter) pause() (goOn func()) {
	w.gate.Lock()
	return w.gate.Unlock
}

func (w *steadyWriter) acknowledged(n *lab.Node) ledger.Commits {
	id, err := n.QueryValue(w.t.Context(), "SELECT @@server_id")
	must(w.t, err)
	return w.writes.Commits().AcknowledgedBy(id)
}

// awaitNode waits until the node acknowledges a new row.
func (w *steadyWriter) awaitNode(n *lab.Node) {
	w.t.Helper()
	before := len(w.acknowledged(n))
	must(w.t, lab.WaitFor(w.t.Context(), time.Minute, "writes to reach "+n.Name, func(context.Context) (bool, string) {
		now := len(w.acknowledged(n))
		return now > before, fmt.Sprint(now)
	}))
}

// requireRowsReplicated checks that a node has every row that another one has acknowledged.
func (w *steadyWriter) requireRowsReplicated(from, to *lab.Node) {
	w.t.Helper()
	rows, err := to.LedgerRows(w.t.Context(), "SELECT id FROM lab.through")
	must(w.t, err)

	all := w.acknowledged(from)
	if missing := all.Missing(rows); len(missing) > 0 {
		w.t.Fatalf("row %d of %d that %s had acknowledged is not on %s", missing[0].ID, len(all), from.Name, to.Name)
	}
	w.t.Logf("%s has all %d rows that %s had acknowledged", to.Name, len(all), from.Name)
}
