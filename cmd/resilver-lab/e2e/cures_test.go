//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/datadir"
	"resilver/watchdog/state"
)

// TestCures causes conditions, reads their fixes from another node's status, runs the commands exactly as shown, and
// waits for each condition to clear. The sidecars only observe, so nothing else could clear it.
func TestCures(t *testing.T) {
	t.Parallel()
	var cured sync.Map
	scenes := map[string]func(nodeUnderRepair){"threads": fixesForThreads, "clones": fixesByClone, "data": fixesForData, "roles": fixesForRoles, "failover": fixesAfterFailover}
	ran := 0
	t.Run("fixes", func(t *testing.T) {
		for _, name := range slices.Sorted(maps.Keys(scenes)) {
			t.Run(name, func(t *testing.T) {
				ran++
				onEngines(t, func(t *testing.T, engine string) {
					c := upOn(t, engine, map[string]string{"policy.cooldown": "0s", "policy.errant_confirm": "0s", "verify.census": "2s", "repair.max_rows": "1000"})
					must(t, c.WaitRecordedAsPrimary(t.Context(), c.Node(1), time.Minute))
					requireExitCode(t, c.Node(1), 0, "mode", "observe")
					scenes[name](nodeUnderRepair{t, c, c.Node(2), &cured})
				})
			})
		}
	})
	for _, id := range curedInTheLab {
		if _, was := cured.Load(id); !was && ran == len(scenes) {
			t.Errorf("the cure of %s was not run", id)
		}
	}
}

// nodeUnderRepair is the node whose conditions are caused and fixed.
type nodeUnderRepair struct {
	t     *testing.T
	c     *lab.Cluster
	n     *lab.Node
	cured *sync.Map
}

func (p nodeUnderRepair) on(n *lab.Node) nodeUnderRepair { p.n = n; return p }

func (p nodeUnderRepair) mysql() bool { return p.c.Engine() == lab.MySQL }

func (p nodeUnderRepair) sql(statements ...string) {
	p.t.Helper()
	must(p.t, p.n.ExecSQL(p.t.Context(), statements...))
}

// sqlUnlogged runs statements without binary logging.
func (p nodeUnderRepair) sqlUnlogged(statements ...string) {
	p.t.Helper()
	must(p.t, p.n.ExecUnlogged(p.t.Context(), statements...))
}

// writeOnPrimary runs statements on the primary, and waits for the replicas.
func (p nodeUnderRepair) writeOnPrimary(statements ...string) {
	p.t.Helper()
	p.on(p.c.Node(1)).sql(statements...)
	awaitReplicasCaughtUp(p.t, p.c)
}

// fixes returns the fixes for the node's conditions and outlook, as another node's API reports them.
func (p nodeUnderRepair) fixes(ctx context.Context) (map[state.ID]string, error) {
	var status struct {
		Nodes []struct {
			Name                string
			Conditions, Outlook []struct{ ID, Cure string }
		}
	}
	other := p.c.Node(3)
	if p.n == other {
		other = p.c.Node(2)
	}
	cures, err := map[state.ID]string{}, other.RunResilverJSON(ctx, &status, "status")
	for _, n := range status.Nodes {
		for _, c := range slices.Concat(n.Conditions, n.Outlook) {
			if n.Name == p.n.Name {
				cures[state.ID(c.ID)] = c.Cure
			}
		}
	}
	return cures, err
}

// awaitFixes waits until the node's fixes satisfy holds.
func (p nodeUnderRepair) awaitFixes(what string, holds func(map[state.ID]string) bool) {
	p.t.Helper()
	must(p.t, lab.WaitFor(p.t.Context(), 90*time.Second, p.n.Name+" "+what, func(ctx context.Context) (bool, string) {
		cures, err := p.fixes(ctx)
		return err == nil && holds(cures), fmt.Sprint(cures, err)
	}))
}

// awaitCommand waits for a condition whose fix has a command with this prefix, and returns the command.
func (p nodeUnderRepair) awaitCommand(id state.ID, begins string) (command string) {
	p.t.Helper()
	p.awaitFixes(fmt.Sprintf("to be %s, and be told %s", id, begins), func(cures map[state.ID]string) bool {
		return slices.ContainsFunc(advisedCommandPattern.FindAllStringSubmatch(cures[id], -1), func(m []string) bool {
			command = m[1]
			return strings.HasPrefix(command, begins)
		})
	})
	return command
}

// awaitCleared waits until the condition has cleared.
func (p nodeUnderRepair) awaitCleared(id state.ID) {
	p.t.Helper()
	p.awaitFixes(fmt.Sprintf("to be %s no more", id), func(cures map[state.ID]string) bool { _, is := cures[id]; return !is })
	p.cured.Store(id, true)
}

// applyFix runs the commands of a condition's fix that have these prefixes, and waits until it has cleared.
func (p nodeUnderRepair) applyFix(id state.ID, begin ...string) {
	p.t.Helper()
	var all []string
	for _, begins := range begin {
		all = append(all, p.awaitCommand(id, begins))
	}
	for _, command := range all {
		p.t.Logf("%s of %s: %s", id, p.n.Name, command)
		p.run(command)
	}
	p.awaitCleared(id)
}

// applySharedFix fixes two conditions that occur together and have the same command.
func (p nodeUnderRepair) applySharedFix(one, other state.ID, begins string) {
	p.t.Helper()
	if a, b := p.awaitCommand(one, begins), p.awaitCommand(other, begins); a != b {
		p.t.Errorf("%s is told %s, and %s", p.n.Name, a, b)
	}
	p.applyFix(one, begins)
	p.awaitCleared(other)
}

func (p nodeUnderRepair) run(command string) {
	p.t.Helper()
	switch program, args, _ := strings.Cut(command, " "); program {
	case "resilver":
		if code, said := runResilver(p.t, p.n, strings.Fields(args)...); code != 0 {
			p.t.Fatalf("%s: exit code %d: %s", command, code, said)
		}
	case "rm", "chown":
		// The one thing that is not as it stands: the lab's servers have a user of their own.
		command = strings.Replace(command, " mysql: ", " "+p.c.ServerUser()+": ", 1)
		if said, err := exec.CommandContext(p.t.Context(), "sh", "-c", command).CombinedOutput(); err != nil {
			p.t.Fatalf("%s: %v: %s", command, err, said)
		}
	default:
		p.sql(strings.Split(command, "; ")...)
	}
}

// awaitHealthy waits until the node replicates, reports no problem, and is not being rebuilt.
func (p nodeUnderRepair) awaitHealthy() {
	p.t.Helper()
	must(p.t, lab.WaitFor(p.t.Context(), 2*time.Minute, p.n.Name+" to be well", func(ctx context.Context) (bool, string) {
		if primary, err := p.c.Primary(ctx); err == nil { // what it applies proves sooner than time that it is
			_ = primary.ExecSQL(ctx, "INSERT INTO lab.faults (note) VALUES ('on')")
		}
		s, err := p.n.Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		self := lab.FindNodeStatus(&s, p.n.Name)
		return self.Health == state.HealthHealthy && self.Reason == "" && s.Lease == nil, fmt.Sprint(self.Health, self.Reason, self.Detail)
	}))
}

// injectAndFix injects one of the lab's faults, and applies its fix.
func (p nodeUnderRepair) injectAndFix(name string, id state.ID, begin ...string) {
	p.t.Helper()
	injectFault(p.t, p.c, p.n, name)
	p.applyFix(id, begin...)
	p.awaitHealthy()
}

func (p nodeUnderRepair) restartSidecar() {
	p.t.Helper()
	must(p.t, errors.Join(p.n.StopSidecar(p.t.Context()), p.n.StartSidecar()))
	awaitMembership(p.t, p.c)
}

// detach detaches the node from its source, as orchestrator does.
func (p nodeUnderRepair) detach() {
	p.t.Helper()
	change := "CHANGE MASTER TO MASTER_HOST="
	if p.mysql() {
		change = "CHANGE REPLICATION SOURCE TO SOURCE_HOST="
	}
	p.sql("STOP REPLICA", change+"'//"+p.c.Node(1).Address+"'")
}

func fixesForThreads(p nodeUnderRepair) {
	if p.mysql() { // which only a server tells that nobody has stopped since its start
		injectFault(p.t, p.c, p.n, "relay-index-missing")
		p.applyFix(state.NotStarted, "STOP")
		p.awaitHealthy()
		p.sql("SET GLOBAL offline_mode=ON")
		p.applyFix(state.Offline, "SET")
	}
	p.injectAndFix("threads-stopped", state.ThreadsStopped, "START")
	p.injectAndFix("receiver-stopped", state.ReceiverStopped, "START")
	p.injectAndFix("applier-stopped", state.ApplierStopped, "START")
	p.injectAndFix("worker-killed", state.ApplierKilled, "START")
	p.injectAndFix("lock-wait", state.LockWait, "START") // its client is gone
	p.injectAndFix("relay-log-damaged", state.RelayLog, "STOP")

	injectFault(p.t, p.c, p.n, "server-id-equal")
	p.awaitCommand(state.Configuration, "START")
	p.sql("SET GLOBAL server_id=2")
	p.applyFix(state.Configuration, "START")
	p.awaitHealthy()

	if !p.mysql() {
		must(p.t, os.Chown(filepath.Join(p.n.Datadir, "lab"), 0, 0)) // of which MySQL only says "generic error"
		p.on(p.c.Node(1)).sql("CREATE TABLE lab.owned (id INT PRIMARY KEY)")
		p.applyFix(state.Ownership, "chown", "START")
		p.awaitHealthy()

		// Without the name of the connection, the statement would do nothing.
		source, err := p.n.ReplicaStatus(p.t.Context())
		must(p.t, err)
		p.writeOnPrimary("CREATE USER named IDENTIFIED BY 'named'", "GRANT REPLICATION SLAVE ON *.* TO named")
		p.sql("STOP REPLICA", "RESET REPLICA ALL", fmt.Sprintf("CHANGE MASTER 'other' TO MASTER_HOST='%s', MASTER_USER='named', MASTER_PASSWORD='named', MASTER_USE_GTID=slave_pos", source["Source_Host"]))
		p.applyFix(state.ThreadsStopped, "START")
		p.awaitHealthy()
		return
	}
	injectFault(p.t, p.c, p.n, "worker-killed")
	p.applyFix(state.RecoveryBlocked, "resilver mode")
	p.awaitHealthy()
}

func fixesByClone(p nodeUnderRepair) {
	// MySQL keeps the password for its source where nobody reads it once it is dead.
	must(p.t, p.n.SetConfig(map[string]string{"mysql.replication.user": "repl", "mysql.replication.password_file": filepath.Join(p.c.Dir, "repl.password")}))
	p.restartSidecar()
	must(p.t, os.Truncate(filepath.Join(p.n.Datadir, "ibdata1"), 100))
	must(p.t, p.n.Kill(p.t.Context(), lab.Mysqld))
	p.applyFix(state.ServerCrashed, "resilver rebuild")
	p.awaitHealthy()

	faults := map[state.ID]string{
		state.RowMissing: "row-missing", state.DuplicateKey: "duplicate-key", state.ExtraRow: "child-extra", state.TableMissing: "table-missing",
		state.DatabaseMissing: "database-missing", state.ObjectExists: "index-exists", state.ObjectMissing: "routine-missing", state.SchemaMismatch: "column-type",
		state.AccountMismatch: "user-exists", state.Purged: "purged", state.SourceBinlogCorrupt: "source-log-damaged",
	}
	for _, id := range slices.Sorted(maps.Keys(faults)) {
		p.injectAndFix(faults[id], id, "resilver rebuild")
	}
	if !p.mysql() { // where guard engines refuses the copy, for the table of MyISAM that the last two take
		p.injectAndFix("positions-missing", state.PositionTable, "resilver rebuild")
		p.injectAndFix("other-outcome", state.ResultMismatch, "resilver rebuild")
		injectFault(p.t, p.c, p.n, "events-lost")
		p.on(p.c.Node(3)).awaitCommand(state.LostEvents, "resilver rebuild")
		p.on(p.c.Node(1)).run(p.awaitCommand(state.LostEvents, "FLUSH"))
		p.applyFix(state.LostEvents, "resilver rebuild")
		p.awaitHealthy()
	}
}

func fixesForData(p nodeUnderRepair) {
	p.writeOnPrimary("CREATE TABLE lab.items (id INT PRIMARY KEY, n INT, KEY by_n (n))", "INSERT INTO lab.items VALUES (1, 1), (2, 2)")
	p.sqlUnlogged("ALTER TABLE lab.items DROP INDEX by_n")
	p.restartSidecar() // after a slow look, the census rests for minutes
	p.applyFix(state.ObjectsMissing, "resilver rebuild")
	p.awaitHealthy()

	p.sql(onReplica(p.n, "INSERT INTO lab.items VALUES (7, 7)")...)
	if p.mysql() {
		p.applyFix(state.ErrantTransactions, "resilver rejoin")
	} else {
		p.on(p.c.Node(1)).sql("INSERT INTO lab.items VALUES (8, 8)", "INSERT INTO lab.items VALUES (9, 9)")
		p.applyFix(state.StoppedByErrant, "resilver rejoin")
	}
	p.awaitHealthy()

	must(p.t, os.WriteFile(filepath.Join(p.n.Datadir, datadir.RepairMarkerName), []byte(`{"version":1}`), 0o644))
	p.applyFix(state.RepairUnfinished, "rm")
	p.awaitHealthy()

	p.sqlUnlogged("DELETE FROM lab.items WHERE id=1")
	runResilver(p.t, p.n, "scan", "lab.items")
	p.applyFix(state.RowsDiffer, "resilver mode", "resilver scan lab")
	p.awaitHealthy()
	p.sqlUnlogged("INSERT INTO lab.items VALUES (3, 3)")
	runResilver(p.t, p.n, "scan", "lab.items")
	p.applyFix(state.RowsExtra, "resilver scan --remove")
	p.awaitHealthy()

	requireExitCode(p.t, p.n, 0, "pause", "--reason", "racks")
	p.injectAndFix("table-missing", state.RebuildBlocked, "resilver resume")
	requireExitCode(p.t, p.n, 0, "pause", "--reason", "racks")
	p.detach()
	p.applyFix(state.RejoinBlocked, "resilver resume")
	p.awaitHealthy()

	time.Sleep(2 * gtidSampleInterval) // until every sidecar remembers what the primary has, which none of them tells
	must(p.t, p.c.Node(1).ResetLogs(p.t.Context()))
	insertRows(p.t, p.c.Node(1), 300)
	p.applyFix(state.HistoryLost, "resilver accept")
	p.awaitHealthy()
}

func fixesForRoles(p nodeUnderRepair) {
	db1, db2, db3 := p.c.Node(1), p.c.Node(2), p.c.Node(3)
	p.on(db1).sql("SET GLOBAL read_only=ON")
	p.on(db1).applyFix(state.PrimaryReadOnly, "resilver open")

	p.sql("STOP REPLICA", "RESET REPLICA ALL")
	p.applySharedFix(state.NoSource, state.Unattached, "resilver rejoin")
	p.awaitHealthy()

	p.sql("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only=OFF")
	p.applyFix(state.SecondWriter, "SET")
	p.applyFix(state.Unattached, "resilver rejoin")
	p.awaitHealthy()

	p.detach()
	p.applyFix(state.Detached, "resilver rejoin")
	p.awaitHealthy()

	awaitReplicasCaughtUp(p.t, p.c)
	p.on(db1).sql("SET GLOBAL read_only=ON")
	p.sql("STOP REPLICA", "SET GLOBAL read_only=OFF")
	must(p.t, db3.ReplicateFrom(p.t.Context(), db2))
	must(p.t, db1.ReplicateFrom(p.t.Context(), db2))
	p.applyFix(state.LeftoverSource, "RESET")
}

func fixesAfterFailover(p nodeUnderRepair) {
	db1, db2, db3 := p.c.Node(1), p.c.Node(2), p.c.Node(3)
	succeed := func(old, next *lab.Node, others ...*lab.Node) {
		awaitReplicasCaughtUp(p.t, p.c)
		killAllPrograms(p.t, old)
		promoteLikeFailoverTool(p.t, next, others...)
		must(p.t, p.c.WaitRecordedAsPrimary(p.t.Context(), next, time.Minute))
	}
	succeed(db1, db2)
	p.on(db3).applyFix(state.Orphaned, "resilver rejoin")
	p.on(db3).awaitHealthy()

	bootHost(p.t, db1)
	p.on(db1).awaitCommand(state.RestartedWritable, "SET")
	must(p.t, db3.ReplicateFrom(p.t.Context(), db1))
	p.on(db3).applyFix(state.OtherSource, "resilver rejoin")
	p.on(db1).applyFix(state.RestartedWritable, "SET")

	must(p.t, db3.ReplicateFrom(p.t.Context(), db1))
	p.on(db3).applyFix(state.SourceDemoted, "resilver rejoin")
	p.on(db1).applyFix(state.FormerPrimary, "resilver rejoin")
	p.on(db1).awaitHealthy()

	if p.mysql() { // whose source does not refuse a replica for what follows
		return
	}
	// The next primary lacks what the other replica has got.
	awaitReplicasCaughtUp(p.t, p.c)
	p.on(db1).sql("STOP REPLICA IO_THREAD")
	p.sql("INSERT INTO lab.faults (note) VALUES ('not on db1')")
	awaitCaughtUpWith(p.t, db3, db2)
	killAllPrograms(p.t, db2)
	promoteLikeFailoverTool(p.t, db1, db3)
	bootHost(p.t, db2)
	// If db2 was the Raft leader, the promotion is recorded only after an election.
	must(p.t, p.c.WaitRecordedAsPrimary(p.t.Context(), db1, time.Minute))
	p.on(db3).applySharedFix(state.AheadOfSource, state.AheadOfPrimary, "resilver rejoin")
}
