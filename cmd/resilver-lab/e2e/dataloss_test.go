//go:build proof

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/sys/statedir"
)

// TestDataLossStaysInView follows an operator through an asynchronous failover that loses 250 transactions.
func TestDataLossStaysInView(t *testing.T) {
	t.Parallel()
	for _, engine := range lab.Engines() {
		t.Run(engine, func(t *testing.T) {
			policy := map[string]string{"policy.errant": "refuse", "policy.broken_for": "10m", "policy.systemic_window": "20m"}
			r := incident{fastLab: true, async: true, clients: 1, policy: policy, loopback: true}.start(t, engine)
			r.failOverLosing(250)
			r.statusSays(r.db3, "DEGRADED", "LOST DATA", "Failover db1 -> db", "write downtime", "DATA LOSS: at least")

			r.startStoppedPrograms()
			r.statusSays(r.db3, "DATA LOSS: 250 transactions", "db1 has not rejoined", "blocked by safety check errant", "Fix: run `resilver rejoin` on db1")
			page := "http://" + r.db3.HTTPAddress() + "/"
			requirePageShows(t, page, `class="bad">DEGRADED`, "DATA LOSS: 250 transactions", `class="outcome loss-confirmed"`, "<code>resilver ack --data-loss</code>")
			if engine == lab.MariaDB {
				pictures := cmp.Or(os.Getenv("RESILVER_SCREENSHOTS"), t.TempDir())
				chromium(t, page, "--window-size=1100,1160", "--screenshot="+filepath.Join(pictures, "page-failover.png"))
			}

			if out := r.command(r.db1, "rejoin", "--follow"); !strings.Contains(out, "replay") {
				t.Errorf("rejoin does not remind the operator to replay the archive: %s", out)
			}
			r.command(r.db2, "ack") // of the circuit breaker only
			r.statusSays(r.db1, "DEGRADED", "DATA LOSS: 250 transactions", "archived transactions in /")
			if history := r.command(r.db3, "history"); !strings.Contains(history, "DATA-LOSS") {
				t.Errorf("the history does not show the loss: %s", history)
			}

			r.command(r.db2, "ack", "--data-loss")
			r.statusSays(r.db3, "HEALTHY", "acknowledged by")
		})
	}
}

// TestDataLossIsCountedUnattended checks that the count includes a former primary that rejoins at once.
func TestDataLossIsCountedUnattended(t *testing.T) {
	t.Parallel()
	for _, engine := range lab.Engines() {
		for lost, want := range map[int][]string{
			0: {"HEALTHY", "no data was lost"},
			7: {"DEGRADED", "DATA LOSS: 7 transactions", "archived transactions in /"},
		} {
			t.Run(fmt.Sprint(engine, "-", lost), func(t *testing.T) {
				r := incident{fastLab: true, async: true, clients: 1}.start(t, engine)
				r.failOverLosing(lost)
				r.statusSays(r.db3, "DEGRADED", "DATA LOSS")

				r.startStoppedPrograms()
				r.statusSays(r.db3, want...)
			})
		}
	}
}

// TestDataLossIsNotRuledOutWithoutEvidence uses a former primary that has no extra transactions, but may have lost
// some.
func TestDataLossIsNotRuledOutWithoutEvidence(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		options     []string
		forgetsRuns bool
	}{
		"truncating-recovery": {options: []string{"init_rpl_role=SLAVE"}},
		"unsafe-crash":        {options: []string{"innodb_flush_log_at_trx_commit=0"}},
		"crash-record-lost":   {forgetsRuns: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := incident{fastLab: true, async: true, clients: 1, mysqld: c.options}.start(t, lab.MariaDB)
			r.failOverLosing(0)
			if c.forgetsRuns {
				must(t, os.Remove(statedir.CrashFile.In(r.db1.StateDir())))
			}

			r.startStoppedPrograms()
			r.statusSays(r.db3, "DEGRADED", "POSSIBLE DATA LOSS", "db1 may have lost some in its crash")
		})
	}
}

// failOverLosing kills db1 after that many transactions that no replica has received.
func (r *incidentRun) failOverLosing(transactions int) {
	r.clients.Stop()
	r.sql(r.db1, "CREATE DATABASE sales", "CREATE TABLE sales.orders (id INT PRIMARY KEY)")
	requireEqualData(r.t, r.Cluster)
	insert := func(n *lab.Node, first, count int) {
		for id := range count {
			r.sql(n, fmt.Sprintf("INSERT INTO sales.orders VALUES (%d)", first+id))
		}
	}

	r.sql(r.db2, "STOP REPLICA IO_THREAD")
	r.sql(r.db3, "STOP REPLICA IO_THREAD")
	insert(r.db1, 0, transactions)
	r.pause(3 * time.Second) // the other sidecars learn the primary's position
	primaryDies(r)
	startStoppedReceivers(r)

	r.command(r.db2, "pause", "--reason", "manual failover")
	r.statusSays(r.db2, "NO WRITES", "automatic failover is blocked")
	r.command(r.db2, "switch", "db2", "--lose")
	r.command(r.db2, "resume")
	insert(r.db2, transactions, transactions+1) // MariaDB must pass the lost sequence numbers before a rejoin
}

// statusSays waits until `resilver status` on a node has all the texts.
func (r *incidentRun) statusSays(n *lab.Node, texts ...string) {
	r.t.Helper()
	var out string
	must(r.t, lab.Poll(r.ctx, 2*time.Minute, time.Second, "status on "+n.Name, func(context.Context) (bool, string) {
		_, out = runResilver(r.t, n, "status")
		for _, text := range texts {
			if !strings.Contains(out, text) {
				return false, fmt.Sprintf("%q is missing from:\n%s", text, out)
			}
		}
		return true, ""
	}))
	r.t.Log(out)
}
