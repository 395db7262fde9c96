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

// TestCures brings conditions about, reads their cures in the status of another node, runs the
// commands as they stand there, and sees each condition end. The sidecars only observe: nothing
// else would end it.
func TestCures(t *testing.T) {
	t.Parallel()
	var cured sync.Map
	scenes := map[string]func(nodeUnderRepair){"threads": curesOfThreads, "copies": curesByCopies, "data": curesOfData, "roles": curesOfRoles, "failover": curesAfterFailover}
	ran := 0
	t.Run("of", func(t *testing.T) {
		for _, name := range slices.Sorted(maps.Keys(scenes)) {
			t.Run(name, func(t *testing.T) {
				ran++
				onEngines(t, func(t *testing.T, engine string) {
					c := upOn(t, engine, map[string]string{"policy.cooldown": "0s", "policy.errant_confirm": "0s", "verify.census": "2s", "repair.max_rows": "1000"})
					must(t, c.WaitRecorded(t.Context(), c.Node(1), time.Minute))
					cli(t, c.Node(1), 0, "mode", "observe")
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

// nodeUnderRepair is a node that is cured.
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
	must(p.t, p.n.SQL(p.t.Context(), statements...))
}

// alone runs statements behind replication's back.
func (p nodeUnderRepair) alone(statements ...string) {
	p.t.Helper()
	must(p.t, p.n.Alone(p.t.Context(), statements...))
}

// written has the primary write, and waits for all.
func (p nodeUnderRepair) written(statements ...string) {
	p.t.Helper()
	p.on(p.c.Node(1)).sql(statements...)
	caughtUp(p.t, p.c)
}

// cures are those of its conditions and its outlook, as another node has them on the wire.
func (p nodeUnderRepair) cures(ctx context.Context) (map[state.ID]string, error) {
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
	cures, err := map[state.ID]string{}, other.Ask(ctx, &status, "status")
	for _, n := range status.Nodes {
		for _, c := range slices.Concat(n.Conditions, n.Outlook) {
			if n.Name == p.n.Name {
				cures[state.ID(c.ID)] = c.Cure
			}
		}
	}
	return cures, err
}

// until waits for something to hold of its cures.
func (p nodeUnderRepair) until(what string, holds func(map[state.ID]string) bool) {
	p.t.Helper()
	must(p.t, lab.WaitFor(p.t.Context(), 90*time.Second, p.n.Name+" "+what, func(ctx context.Context) (bool, string) {
		cures, err := p.cures(ctx)
		return err == nil && holds(cures), fmt.Sprint(cures, err)
	}))
}

// in waits until it is in a condition whose cure has a command that begins so, and returns that.
func (p nodeUnderRepair) in(id state.ID, begins string) (command string) {
	p.t.Helper()
	p.until(fmt.Sprintf("to be %s, and be told %s", id, begins), func(cures map[state.ID]string) bool {
		return slices.ContainsFunc(commands.FindAllStringSubmatch(cures[id], -1), func(m []string) bool {
			command = m[1]
			return strings.HasPrefix(command, begins)
		})
	})
	return command
}

// over waits for the end of a condition whose cure was run.
func (p nodeUnderRepair) over(id state.ID) {
	p.t.Helper()
	p.until(fmt.Sprintf("to be %s no more", id), func(cures map[state.ID]string) bool { _, is := cures[id]; return !is })
	p.cured.Store(id, true)
}

// cure runs those commands of a condition's cure that begin so, and waits for its end.
func (p nodeUnderRepair) cure(id state.ID, begin ...string) {
	p.t.Helper()
	var all []string
	for _, begins := range begin {
		all = append(all, p.in(id, begins))
	}
	for _, command := range all {
		p.t.Logf("%s of %s: %s", id, p.n.Name, command)
		p.run(command)
	}
	p.over(id)
}

// both cures two conditions that come together, and have one command.
func (p nodeUnderRepair) both(one, other state.ID, begins string) {
	p.t.Helper()
	if a, b := p.in(one, begins), p.in(other, begins); a != b {
		p.t.Errorf("%s is told %s, and %s", p.n.Name, a, b)
	}
	p.cure(one, begins)
	p.over(other)
}

func (p nodeUnderRepair) run(command string) {
	p.t.Helper()
	switch program, args, _ := strings.Cut(command, " "); program {
	case "resilver":
		if code, said := resilver(p.t, p.n, strings.Fields(args)...); code != 0 {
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

// well waits until it replicates, has no reason, and no rebuild is under way.
func (p nodeUnderRepair) well() {
	p.t.Helper()
	must(p.t, lab.WaitFor(p.t.Context(), 2*time.Minute, p.n.Name+" to be well", func(ctx context.Context) (bool, string) {
		if primary, err := p.c.Primary(ctx); err == nil { // what it applies proves sooner than time that it is
			_ = primary.SQL(ctx, "INSERT INTO lab.faults (note) VALUES ('on')")
		}
		s, err := p.n.Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		self := lab.NodeIn(&s, p.n.Name)
		return self.Health == state.HealthHealthy && self.Reason == "" && s.Lease == nil, fmt.Sprint(self.Health, self.Reason, self.Detail)
	}))
}

// fault is one of the lab's, with what ends it.
func (p nodeUnderRepair) fault(name string, id state.ID, begin ...string) {
	p.t.Helper()
	breakIt(p.t, p.c, p.n, name)
	p.cure(id, begin...)
	p.well()
}

// restart starts its sidecar anew.
func (p nodeUnderRepair) restart() {
	p.t.Helper()
	must(p.t, errors.Join(p.n.StopSidecar(p.t.Context()), p.n.StartSidecar()))
	together(p.t, p.c)
}

// detach takes it off its source, as orchestrator does.
func (p nodeUnderRepair) detach() {
	p.t.Helper()
	change := "CHANGE MASTER TO MASTER_HOST="
	if p.mysql() {
		change = "CHANGE REPLICATION SOURCE TO SOURCE_HOST="
	}
	p.sql("STOP REPLICA", change+"'//"+p.c.Node(1).Address+"'")
}

func curesOfThreads(p nodeUnderRepair) {
	if p.mysql() { // which only a server tells that nobody has stopped since its start
		breakIt(p.t, p.c, p.n, "relay-index-missing")
		p.cure(state.NotStarted, "STOP")
		p.well()
		p.sql("SET GLOBAL offline_mode=ON")
		p.cure(state.Offline, "SET")
	}
	p.fault("threads-stopped", state.ThreadsStopped, "START")
	p.fault("receiver-stopped", state.ReceiverStopped, "START")
	p.fault("applier-stopped", state.ApplierStopped, "START")
	p.fault("worker-killed", state.ApplierKilled, "START")
	p.fault("lock-wait", state.LockWait, "START") // its client is gone
	p.fault("relay-log-damaged", state.RelayLog, "STOP")

	breakIt(p.t, p.c, p.n, "server-id-equal")
	p.in(state.Configuration, "START")
	p.sql("SET GLOBAL server_id=2")
	p.cure(state.Configuration, "START")
	p.well()

	if !p.mysql() {
		must(p.t, os.Chown(filepath.Join(p.n.Datadir, "lab"), 0, 0)) // of which MySQL only says "generic error"
		p.on(p.c.Node(1)).sql("CREATE TABLE lab.owned (id INT PRIMARY KEY)")
		p.cure(state.Ownership, "chown", "START")
		p.well()

		// Without the name of the connection, the statement would do nothing.
		source, err := p.n.Replica(p.t.Context())
		must(p.t, err)
		p.written("CREATE USER named IDENTIFIED BY 'named'", "GRANT REPLICATION SLAVE ON *.* TO named")
		p.sql("STOP REPLICA", "RESET REPLICA ALL", fmt.Sprintf("CHANGE MASTER 'other' TO MASTER_HOST='%s', MASTER_USER='named', MASTER_PASSWORD='named', MASTER_USE_GTID=slave_pos", source["Source_Host"]))
		p.cure(state.ThreadsStopped, "START")
		p.well()
		return
	}
	breakIt(p.t, p.c, p.n, "worker-killed")
	p.cure(state.RecoveryBlocked, "resilver mode")
	p.well()
}

func curesByCopies(p nodeUnderRepair) {
	// MySQL keeps the password for its source where nobody reads it once it is dead.
	must(p.t, p.n.Set(map[string]string{"mysql.replication.user": "repl", "mysql.replication.password_file": filepath.Join(p.c.Dir, "repl.password")}))
	p.restart()
	must(p.t, os.Truncate(filepath.Join(p.n.Datadir, "ibdata1"), 100))
	must(p.t, p.n.Kill(p.t.Context(), lab.Mysqld))
	p.cure(state.ServerCrashed, "resilver rebuild")
	p.well()

	faults := map[state.ID]string{
		state.RowMissing: "row-missing", state.DuplicateKey: "duplicate-key", state.ExtraRow: "child-extra", state.TableMissing: "table-missing",
		state.DatabaseMissing: "database-missing", state.ObjectExists: "index-exists", state.ObjectMissing: "routine-missing", state.SchemaMismatch: "column-type",
		state.AccountMismatch: "user-exists", state.Purged: "purged", state.SourceBinlogCorrupt: "source-log-damaged",
	}
	for _, id := range slices.Sorted(maps.Keys(faults)) {
		p.fault(faults[id], id, "resilver rebuild")
	}
	if !p.mysql() { // where guard engines refuses the copy, for the table of MyISAM that the last two take
		p.fault("positions-missing", state.PositionTable, "resilver rebuild")
		p.fault("other-outcome", state.ResultMismatch, "resilver rebuild")
		breakIt(p.t, p.c, p.n, "events-lost")
		p.on(p.c.Node(3)).in(state.LostEvents, "resilver rebuild")
		p.on(p.c.Node(1)).run(p.in(state.LostEvents, "FLUSH"))
		p.cure(state.LostEvents, "resilver rebuild")
		p.well()
	}
}

func curesOfData(p nodeUnderRepair) {
	p.written("CREATE TABLE lab.items (id INT PRIMARY KEY, n INT, KEY by_n (n))", "INSERT INTO lab.items VALUES (1, 1), (2, 2)")
	p.alone("ALTER TABLE lab.items DROP INDEX by_n")
	p.restart() // after a slow look, the census rests for minutes
	p.cure(state.ObjectsMissing, "resilver rebuild")
	p.well()

	p.sql(onReplica(p.n, "INSERT INTO lab.items VALUES (7, 7)")...)
	if p.mysql() {
		p.cure(state.ErrantTransactions, "resilver rejoin")
	} else {
		p.on(p.c.Node(1)).sql("INSERT INTO lab.items VALUES (8, 8)", "INSERT INTO lab.items VALUES (9, 9)")
		p.cure(state.StoppedByErrant, "resilver rejoin")
	}
	p.well()

	must(p.t, os.WriteFile(filepath.Join(p.n.Datadir, datadir.RepairMarkerName), []byte(`{"version":1}`), 0o644))
	p.cure(state.RepairUnfinished, "rm")
	p.well()

	p.alone("DELETE FROM lab.items WHERE id=1")
	resilver(p.t, p.n, "scan", "lab.items")
	p.cure(state.RowsDiffer, "resilver mode", "resilver scan lab")
	p.well()
	p.alone("INSERT INTO lab.items VALUES (3, 3)")
	resilver(p.t, p.n, "scan", "lab.items")
	p.cure(state.RowsExtra, "resilver scan --remove")
	p.well()

	cli(p.t, p.n, 0, "pause", "--reason", "racks")
	p.fault("table-missing", state.RebuildBlocked, "resilver resume")
	cli(p.t, p.n, 0, "pause", "--reason", "racks")
	p.detach()
	p.cure(state.RejoinBlocked, "resilver resume")
	p.well()

	time.Sleep(2 * setsSeen) // until every sidecar remembers what the primary has, which none of them tells
	must(p.t, p.c.Node(1).ResetLogs(p.t.Context()))
	write(p.t, p.c.Node(1), 300)
	p.cure(state.HistoryLost, "resilver accept")
	p.well()
}

func curesOfRoles(p nodeUnderRepair) {
	db1, db2, db3 := p.c.Node(1), p.c.Node(2), p.c.Node(3)
	p.on(db1).sql("SET GLOBAL read_only=ON")
	p.on(db1).cure(state.PrimaryReadOnly, "resilver open")

	p.sql("STOP REPLICA", "RESET REPLICA ALL")
	p.both(state.NoSource, state.Unattached, "resilver rejoin")
	p.well()

	p.sql("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only=OFF")
	p.cure(state.SecondWriter, "SET")
	p.cure(state.Unattached, "resilver rejoin")
	p.well()

	p.detach()
	p.cure(state.Detached, "resilver rejoin")
	p.well()

	caughtUp(p.t, p.c)
	p.on(db1).sql("SET GLOBAL read_only=ON")
	p.sql("STOP REPLICA", "SET GLOBAL read_only=OFF")
	must(p.t, db3.Attach(p.t.Context(), db2))
	must(p.t, db1.Attach(p.t.Context(), db2))
	p.cure(state.LeftoverSource, "RESET")
}

func curesAfterFailover(p nodeUnderRepair) {
	db1, db2, db3 := p.c.Node(1), p.c.Node(2), p.c.Node(3)
	succeed := func(old, next *lab.Node, others ...*lab.Node) {
		caughtUp(p.t, p.c)
		hostDies(p.t, old)
		takeOver(p.t, next, others...)
		must(p.t, p.c.WaitRecorded(p.t.Context(), next, time.Minute))
	}
	succeed(db1, db2)
	p.on(db3).cure(state.Orphaned, "resilver rejoin")
	p.on(db3).well()

	comesBack(p.t, db1)
	p.on(db1).in(state.RestartedWritable, "SET")
	must(p.t, db3.Attach(p.t.Context(), db1))
	p.on(db3).cure(state.OtherSource, "resilver rejoin")
	p.on(db1).cure(state.RestartedWritable, "SET")

	must(p.t, db3.Attach(p.t.Context(), db1))
	p.on(db3).cure(state.SourceDemoted, "resilver rejoin")
	p.on(db1).cure(state.FormerPrimary, "resilver rejoin")
	p.on(db1).well()

	if p.mysql() { // whose source does not refuse a replica for what follows
		return
	}
	// The next primary lacks what the other replica has got.
	caughtUp(p.t, p.c)
	p.on(db1).sql("STOP REPLICA IO_THREAD")
	p.sql("INSERT INTO lab.faults (note) VALUES ('not on db1')")
	follows(p.t, db3, db2)
	hostDies(p.t, db2)
	takeOver(p.t, db1, db3)
	comesBack(p.t, db2)
	// If db2 was the Raft leader, the promotion is recorded only after an election.
	must(p.t, p.c.WaitRecorded(p.t.Context(), db1, time.Minute))
	p.on(db3).both(state.AheadOfSource, state.AheadOfPrimary, "resilver rejoin")
}
