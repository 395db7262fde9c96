//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/lab"
)

// steadyWriter is a client that writes all the time, each time by a connection of its own.
type steadyWriter struct {
	t    *testing.T
	gate sync.Mutex // held while it pauses

	mu sync.Mutex
	by map[string][]int64 // acknowledged rows by server_id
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
	w := &steadyWriter{t: t, by: map[string][]int64{}}
	ctx, cancel := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	writing.Go(func() {
		for id := int64(1); ctx.Err() == nil; id++ {
			w.gate.Lock()
			if server, err := insert(context.WithoutCancel(ctx), db, id); err == nil {
				w.mu.Lock()
				w.by[server] = append(w.by[server], id)
				w.mu.Unlock()
			}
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

// insert writes one row, and says which server has acknowledged it.
func insert(ctx context.Context, db *sql.DB, id int64) (server string, err error) {
	conn, err := db.Conn(ctx)
	if err != nil {
		return "", err
	}
	defer conn.Close() //nolint:errcheck // it was used up
	if err := conn.QueryRowContext(ctx, "SELECT @@server_id").Scan(&server); err != nil {
		return "", err
	}
	_, err = conn.ExecContext(ctx, "INSERT INTO through VALUES (?, @@server_id)", id)
	return server, err
}

// pause holds the writer between two rows, until goOn is called.
func (w *steadyWriter) pause() (goOn func()) {
	w.gate.Lock()
	return w.gate.Unlock
}

func (w *steadyWriter) acknowledged(n *lab.Node) []int64 {
	id, err := n.Value(w.t.Context(), "SELECT @@server_id")
	must(w.t, err)
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.by[id])
}

// reaches waits until a row that is written from now on is acknowledged by that node.
func (w *steadyWriter) reaches(n *lab.Node) {
	w.t.Helper()
	before := len(w.acknowledged(n))
	must(w.t, lab.WaitFor(w.t.Context(), time.Minute, "writes to reach "+n.Name, func(context.Context) (bool, string) {
		now := len(w.acknowledged(n))
		return now > before, fmt.Sprint(now)
	}))
}

// arrived says that a node has every row that another one has acknowledged.
func (w *steadyWriter) arrived(from, to *lab.Node) {
	w.t.Helper()
	rows, err := to.Rows(w.t.Context(), "SELECT id FROM lab.through")
	must(w.t, err)
	has := map[string]bool{}
	for _, r := range rows {
		has[r["id"]] = true
	}
	all := w.acknowledged(from)
	for _, id := range all {
		if !has[fmt.Sprint(id)] {
			w.t.Fatalf("row %d of %d that %s had acknowledged is not on %s", id, len(all), from.Name, to.Name)
		}
	}
	w.t.Logf("%s has all %d rows that %s had acknowledged", to.Name, len(all), from.Name)
}
