//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// drainIncidents are about what the clients of the old primary see in a switchover.
var drainIncidents = []incident{
	{
		name:    "drain-running-transaction-finishes",
		managed: state.SemiSyncAuto,
		policy:  map[string]string{"policy.drain_timeout": "10s"},
		event:   switchOverAmidTransaction,
		want:    outcome{newPrimary: true, downtime: noStall},
	},
	{
		name:    "drain-is-bounded-and-withdrawn",
		managed: state.SemiSyncAuto,
		event:   switchOverAmidStuckClients,
		want:    outcome{newPrimary: true, downtime: 2 * noStall},
	},
}

// isDraining returns what the health check of db1 announces.
func (r *incidentRun) isDraining() bool {
	r.t.Helper()
	response, err := httpGet(r.ctx, r.db1, "/primary")
	must(r.t, err)
	var check struct{ Draining bool }
	must(r.t, errors.Join(json.NewDecoder(response.Body).Decode(&check), response.Body.Close()))
	return check.Draining
}

// startSwitchover runs `resilver switch db2` until its drain is announced. wait returns its exit code and output.
func (r *incidentRun) startSwitchover() (wait func() (int, string)) {
	r.t.Helper()
	var command sync.WaitGroup
	var stdout, stderr string
	var code int
	var err error
	command.Go(func() { stdout, stderr, code, err = r.db1.RunResilverOutput(r.ctx, "switch", "db2") })

	must(r.t, lab.WaitFor(r.ctx, 30*time.Second, "the drain to be announced", func(context.Context) (bool, string) {
		return r.isDraining(), ""
	}))
	return func() (int, string) {
		r.t.Helper()
		command.Wait()
		must(r.t, err)
		return code, stdout + stderr
	}
}

// connect opens a session on db1 with the clients' account, and runs statements in it.
func (r *incidentRun) connect(statements ...string) *sql.Conn {
	r.t.Helper()
	db, err := r.OpenAsClient(r.ctx, r.db1)
	must(r.t, err)
	r.t.Cleanup(func() { _ = db.Close() })
	conn, err := db.Conn(r.ctx)
	must(r.t, err)
	r.t.Cleanup(func() { _ = conn.Close() })

	for _, statement := range statements {
		_, err := conn.ExecContext(r.ctx, statement)
		must(r.t, err)
	}
	return conn
}

const drainedRow = "1099511627776000"

func switchOverAmidTransaction(r *incidentRun) {
	writer := r.connect("BEGIN", "INSERT INTO lab.writes VALUES ("+drainedRow+", 0, 'begun before the drain')")
	reader := r.connect("BEGIN", "SELECT COUNT(*) FROM lab.writes")
	disconnects := r.countDisconnects()

	began := time.Now()
	wait := r.startSwitchover()
	r.pause(time.Second)
	_, err := writer.ExecContext(r.ctx, "COMMIT")
	must(r.t, err)

	// A transaction that has only read so far may still write.
	r.pause(time.Second)
	for _, statement := range []string{"UPDATE lab.writes SET body = 'read first' WHERE id = " + drainedRow, "COMMIT"} {
		_, err = reader.ExecContext(r.ctx, statement)
		must(r.t, err)
	}

	if code, out := wait(); code != 0 || time.Since(began) > 9*time.Second {
		r.t.Fatalf("the switchover took %s, exit code %d: %s", time.Since(began), code, out)
	}
	if body, err := r.db2.QueryValue(r.ctx, "SELECT body FROM lab.writes WHERE id = "+drainedRow); body != "read first" {
		r.t.Errorf("the new primary has %q, %v", body, err)
	}
	r.pause(2 * time.Second)
	if count := disconnects(); count != 1 {
		r.t.Errorf("a client that reconnects at once was disconnected %d times, want once", count)
	}
}

// countDisconnects keeps a reader connected to db1, like the monitor of a proxy, until stop is called.
func (r *incidentRun) countDisconnects() (stop func() int) {
	db, err := r.OpenAsClient(r.ctx, r.db1)
	must(r.t, err)
	ctx, cancel := context.WithCancel(r.ctx)

	sessions := map[string]bool{}
	var reader sync.WaitGroup
	reader.Go(func() {
		for lab.Sleep(ctx, time.Millisecond) == nil {
			var id string
			if db.QueryRowContext(ctx, "SELECT CONNECTION_ID()").Scan(&id) == nil {
				sessions[id] = true
			}
		}
	})
	return func() int {
		cancel()
		reader.Wait()
		must(r.t, db.Close())
		return len(sessions) - 1
	}
}

func switchOverAmidStuckClients(r *incidentRun) {
	// A running write outlasts the drain, and keeps the primary from becoming read-only.
	bystander := r.connect()
	blocker := r.connect()
	var blocking sync.WaitGroup
	blocking.Go(func() {
		if _, err := blocker.ExecContext(r.ctx, "INSERT INTO lab.writes VALUES ("+drainedRow+", SLEEP(8), 'slow')"); err != nil {
			r.t.Errorf("an aborted switchover has interrupted a write: %v", err)
		}
	})
	r.pause(500 * time.Millisecond)

	if code, out := r.startSwitchover()(); code == 0 || !strings.Contains(out, "db1 is writable again") {
		r.t.Fatalf("the switchover was not aborted: exit code %d: %s", code, out)
	}
	if r.isDraining() {
		r.t.Error("the drain is still announced")
	}
	blocking.Wait()
	if err := bystander.PingContext(r.ctx); err != nil {
		r.t.Errorf("an aborted switchover has ended a session: %v", err)
	}

	// An idle transaction delays the switchover by policy.drain_timeout, and is then rolled back.
	idle := r.connect("BEGIN", "INSERT INTO lab.writes VALUES ("+drainedRow+" + 1, 0, 'never committed')")
	wait := r.startSwitchover()
	announced := time.Now()
	if code, out := wait(); code != 0 || time.Since(announced) > 6*time.Second {
		r.t.Fatalf("the switchover took %s, exit code %d: %s", time.Since(announced), code, out)
	}
	if _, err := idle.ExecContext(r.ctx, "COMMIT"); err == nil {
		r.t.Error("a transaction was committed on the former primary")
	}
}
