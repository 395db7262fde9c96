//go:build proof

package e2e

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// acknowledgementIncidents are primaries whose commits wait for a replica.
var acknowledgementIncidents = []incident{
	{
		name:     "semi-sync-replica-side-off",
		semiSync: true,
		event:    replicasStopAcknowledging,
		want:     outcome{downtime: time.Minute},
	},
	{
		name:     "semi-sync-old-primary-is-the-only-replica",
		semiSync: true,
		event:    func(r *incidentRun) { oldPrimaryReturnsAlone(r) },
		want:     outcome{newPrimary: true, downtime: 2 * time.Minute},
	},
	{
		name:     "semi-sync-errant-tail-is-archived",
		policy:   archivesErrant,
		semiSync: true,
		event:    func(r *incidentRun) { oldPrimaryReturnsAlone(r, errantInsert) },
		want:     outcome{newPrimary: true, downtime: 2 * time.Minute},
	},
	{
		name:     "semi-sync-errant-tail-needs-rejoin",
		semiSync: true,
		event: func(r *incidentRun) {
			oldPrimaryReturnsAlone(r, errantInsert)
			r.runBlockedAdvice(r.db3, "resilver rejoin")
		},
		want: outcome{newPrimary: true, downtime: 2 * time.Minute},
	},
	{
		name:     "semi-sync-errant-tail-is-ahead",
		policy:   archivesErrant,
		engines:  []string{lab.MariaDB},
		semiSync: true,
		event: func(r *incidentRun) {
			oldPrimaryReturnsAlone(r, skipSequenceNumbers, errantInsert)
			r.awaitBlocked(r.db3, "db1 has errant transactions, and cannot rejoin until")
			r.runBlockedAdvice(r.db3, "SET GLOBAL rpl_semi_sync_master_enabled=OFF")
			must(r.t, r.db1.WaitReplicating(r.ctx, time.Minute))
		},
		want: outcome{newPrimary: true, downtime: 2 * time.Minute},
	},
}

var archivesErrant = map[string]string{"policy.errant": "archive", "policy.broken_for": "5s"}

const (
	errantInsert = "INSERT INTO tail.t VALUES (1)"
	// skipSequenceNumbers makes MariaDB's next GTID look like the end of a long errant tail.
	skipSequenceNumbers = "SET gtid_seq_no = CAST(SUBSTRING_INDEX(@@gtid_binlog_pos, '-', -1) AS UNSIGNED) + 4000"
)

// advisedCommand is a command in the fix for blocked commits, and the node to run it on.
var advisedCommand = regexp.MustCompile("`([^`]+)` on (db\\d)")

// awaitBlocked waits until `status` on a node reports blocked commits with a fix that contains text.
func (r *incidentRun) awaitBlocked(on *lab.Node, text string) (fix string) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, time.Minute, on.Name+" to report blocked commits and "+text, func(ctx context.Context) (bool, string) {
		status, err := on.Status(ctx)
		if err != nil || status.Writes == nil {
			return false, fmt.Sprint(err)
		}
		fix = status.Writes.Hint
		return status.Writes.Blocked && strings.Contains(fix, text), fmt.Sprintf("%+v", *status.Writes)
	}))
	return fix
}

// runBlockedAdvice runs the first advised command that begins with prefix, on the node that the advice names.
func (r *incidentRun) runBlockedAdvice(ask *lab.Node, prefix string) {
	r.t.Helper()
	fix := r.awaitBlocked(ask, "`"+prefix)
	r.t.Logf("status says: %s", fix)
	for _, match := range advisedCommand.FindAllStringSubmatch(fix, -1) {
		command := match[1]
		if !strings.HasPrefix(command, prefix) {
			continue
		}
		n, err := r.NodeNamed(match[2])
		must(r.t, err)
		if args, ok := strings.CutPrefix(command, "resilver "); ok {
			r.t.Log(r.command(n, strings.Fields(args)...))
		} else {
			r.sql(n, strings.Split(command, "; ")...)
		}
		return
	}
	r.t.Fatalf("the advice names no node for %s", prefix)
}

// replicasStopAcknowledging lets both replicas apply commits that the primary cannot finish.
func replicasStopAcknowledging(r *incidentRun) {
	names := semiSyncs[r.Engine()]
	for _, n := range []*lab.Node{r.db2, r.db3} {
		r.sql(n, "SET GLOBAL "+names.replica+"=OFF", "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
	}
	for _, n := range r.Nodes {
		r.awaitBlocked(n, "db3 has semi-sync off")
		awaitStatusText(r.t, n, "WRITES ARE BLOCKED: commits on db1 are waiting for a semi-sync acknowledgement")
	}

	scanned := make(chan error, 1)
	go func() { scanned <- r.db2.RunResilver(r.ctx, "scan") }()

	r.pause(10 * time.Second) // longer than policy.errant_confirm, and than a scan needs to confirm a difference
	for _, n := range []*lab.Node{r.db2, r.db3} {
		self, err := n.OwnStatus(r.ctx)
		must(r.t, err)
		reported := state.State{Conditions: self.Conditions}
		if reported.Has(state.ErrantTransactions) || reported.Has(state.RowsExtra) || reported.Has(state.RowsDiffer) {
			r.t.Errorf("%s is blamed for the waiting commits: %s", n.Name, self.Detail)
		}
		if _, plan := runResilver(r.t, n, "plan"); strings.Contains(plan, n.Name+" has errant transactions: ") || strings.Contains(plan, "to be archived") {
			r.t.Errorf("the plan of %s finds errant transactions:\n%s", n.Name, plan)
		}
	}
	_, plan := runResilver(r.t, r.db1, "switch", "db2", "--plan")
	if r.t.Log(plan); strings.Contains(plan, "resilver rejoin") {
		r.t.Error("switch --plan advises a rejoin")
	}

	r.runBlockedAdvice(r.db3, "SET GLOBAL "+names.replica+"=ON")
	if r.Engine() == lab.MariaDB {
		r.runBlockedAdvice(r.db3, "SET GLOBAL rpl_semi_sync_master_enabled=OFF; ")
	} else { // every client is blocked, so none sends the commit that would release the others
		r.runBlockedAdvice(r.db3, "FLUSH ERROR LOGS")
	}
	r.awaitCommits(false)
	must(r.t, lab.WaitFor(r.ctx, 5*time.Second, "the condition to clear", func(ctx context.Context) (bool, string) {
		said := r.writesStatus(ctx)
		return said.reason == "", said.reason
	}))
	must(r.t, <-scanned)
}

// oldPrimaryReturnsAlone fails over, stops the remaining replica and restarts db1, which is then the only
// node that can acknowledge. Before it dies, db1 runs the statements of tail, which reach no replica.
func oldPrimaryReturnsAlone(r *incidentRun, tail ...string) {
	r.sql(r.db1, "CREATE DATABASE tail", "CREATE TABLE tail.t (id INT PRIMARY KEY)")
	r.clients.Stop()
	r.pause(time.Second) // commits in flight end
	executed, err := r.db1.ExecutedGTIDs(r.ctx)
	must(r.t, err)
	must(r.t, r.db2.WaitExecuted(r.ctx, executed, time.Minute))
	must(r.t, r.db3.WaitExecuted(r.ctx, executed, time.Minute))

	must(r.t, r.db1.Kill(r.ctx, lab.Sidecar))
	if len(tail) > 0 {
		must(r.t, r.Isolate(r.ctx, r.db1))
		r.sql(r.db1, "SET GLOBAL "+semiSyncs[r.Engine()].source+"_enabled=OFF")
		r.sql(r.db1, tail...)
	}
	primaryDies(r)
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "a failover", func(ctx context.Context) (bool, string) {
		return isWritable(ctx, r.db2) || isWritable(ctx, r.db3), r.writesStatus(ctx).reason
	}))
	other := r.db2
	if isWritable(r.ctx, r.db2) {
		other = r.db3
	}
	must(r.t, other.WaitReplicating(r.ctx, time.Minute))
	must(r.t, r.RestoreNetwork(r.ctx)) // not earlier: db1's kernel would still deliver the tail
	if count, err := other.QueryValue(r.ctx, "SELECT COUNT(*) FROM tail.t"); err != nil || count != "0" {
		r.t.Fatalf("the tail has reached %s: %s rows, %v", other.Name, count, err)
	}

	r.startClients(defaultClients)
	r.began = time.Now()
	r.awaitCommits(true)
	must(r.t, other.StopServer(r.ctx))
	r.awaitBlocked(r.db3, other.Name+" is down")
	must(r.t, r.db1.StartServer(r.ctx))
	must(r.t, r.db1.StartSidecar())
	r.t.Logf("db1 was back after %.1f s", time.Since(r.began).Seconds())
}
