//go:build proof

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/workload"
	"resilver/healing/backup"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestWorkloads rebuilds, backs up, scans and restores while random SQL runs on the primary. Each result must equal a
// plain replica at the same GTID, and `status` must report no fault.
func TestWorkloads(t *testing.T) { onEngines(t, workloads) }

// clonedEngines are the storage engines whose rows a clone has. InnoDB is repeated to make it more frequent.
var clonedEngines = map[string][]string{
	lab.MySQL:   {"InnoDB"},
	lab.MariaDB: {"InnoDB", "InnoDB", "InnoDB", "MyISAM", "Aria", "CSV"},
}

// workloadLab is a cluster whose primary is db1. db2 takes the backups, and db3 is rebuilt.
type workloadLab struct {
	*restoreLab
	control controlReplica
	seed    uint64
	// replayBase is the ID of the newest backup that has the rows of all its tables.
	replayBase string
	// rebuilding is set from the start of a rebuild until the cluster is healthy again.
	rebuilding atomic.Bool
}

func workloads(t *testing.T, engine string) {
	c := upWithArchive(t, lab.Options{Engine: engine}, map[string]string{"verify.census": "1s"})
	w := &workloadLab{restoreLab: c, control: startControlReplica(t, c.Node(1)), seed: uint64(intFromEnv(t, "RESILVER_SEED", 0))} //nolint:gosec // any value will do
	t.Logf("RESILVER_SEED=%d", w.seed)
	c.awaitArchived(t)
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
	status, err := c.Node(1).Status(t.Context())
	must(t, err)
	w.replayBase = status.Backups.Newest.ID
	defer w.watchStatus(t)()

	rounds := intFromEnv(t, "RESILVER_ROUNDS", 2)
	for round := range rounds {
		t.Run(fmt.Sprint("cloned-engines-", round), func(t *testing.T) { w.runRound(t, clonedEngines[engine], w.checkRebuild) })
	}
	for round := range rounds {
		t.Run(fmt.Sprint("all-engines-", round), func(t *testing.T) { w.runRound(t, nil, w.checkRebuildIsRefused) })
	}
	w.checkNothingWasRepaired(t)
}

// runRound runs each operation once under the workload, and then compares the replicas with the control.
func (w *workloadLab) runRound(t *testing.T, engines []string, rebuild func(*testing.T)) {
	const warmUpSteps = 150
	w.seed += 1 << 32
	options := workload.Options{Flavor: w.Engine(), Seed: w.seed, Engines: engines, DDLPercent: 50, IdleFactor: 1}
	if engines == nil {
		options.Prefix = "all_" // the other rounds' tables have keys that not every engine can replicate
	}
	generator := workload.New(openAsRoot(t, w.Node(1)), options)
	for range warmUpSteps {
		must(t, generator.Step(t.Context()))
	}

	stop := generator.Start(t.Context())
	t.Run("backup", w.checkBackup)
	t.Run("rebuild", rebuild)
	t.Run("scan", w.checkScans)
	t.Run("point-in-time", w.checkPointInTime)
	must(t, stop())
	t.Logf("steps: %v", generator.Succeeded())

	// resilver never changes the primary's data. MySQL's full-text search can miss rows there that the replicas find.
	control := w.control.contentsAt(t, w.awaitReplicated(t))
	for _, difference := range contentsOf(t, openAsRoot(t, w.Node(1))).Differences(control) {
		t.Logf("a fault of the server: the primary differs from the control: %s", difference)
	}
	for _, n := range w.Nodes[1:] {
		checkSameContents(t, n.Name, contentsOf(t, openAsRoot(t, n)), control)
	}
	w.awaitHealthyVerdict(t)
}

// checkBackup takes a backup and restores it. It may lack only the rows of the tables that it is marked incomplete for.
func (w *workloadLab) checkBackup(t *testing.T) {
	requireResult(t, w.Node(2), 0, nil, "backup", "--follow")
	records, err := endedRebuilds(t.Context(), w.Node(2), "db2")
	must(t, err)
	var manifest backup.Manifest
	must(t, json.Unmarshal([]byte(readFileOrError(filepath.Join(records[0].Backup, "manifest.json"))), &manifest))
	awaitBackupStatus(t, w.Cluster, "status to describe the backup as its manifest does", func(s *admin.BackupStatus) bool {
		return s.Newest.ID == manifest.ID && s.IsIncomplete() == (manifest.Incomplete != nil)
	})
	if manifest.Incomplete == nil && manifest.MemoryTables == nil {
		w.replayBase = manifest.ID
	}

	restored, output := restoredContents(t, w.Cluster, manifest.ID)
	control := w.control.contentsAt(t, manifest.Executed)
	if strings.Contains(output, "INCOMPLETE") != (manifest.Incomplete != nil) {
		t.Errorf("the restore's warning contradicts the manifest, which lists %v", manifest.Incomplete)
	}

	uncloned := tablesWhere(t, w.control.Node, func(engine string) bool {
		return engine != "MEMORY" && !slices.Contains(clonedEngines[w.Engine()], engine)
	})
	checkSameTables(t, "incomplete", manifest.Incomplete.Names(), uncloned)
	checkSameTables(t, "MEMORY", manifest.MemoryTables.Names(), tablesWhere(t, w.control.Node, func(engine string) bool { return engine == "MEMORY" }))
	for _, table := range uncloned {
		restored.OmitRows(table.Schema, table.Table)
		control.OmitRows(table.Schema, table.Table)
	}
	// MySQL creates empty files for a clone's other tables, but none for these. The manual states that limit.
	for _, table := range tablesWhere(t, w.control.Node, func(engine string) bool { return engine == "ARCHIVE" }) {
		control.MarkFileMissing(table.Schema, table.Table)
	}
	checkSameContents(t, "the backup at "+manifest.Executed, restored, control)
}

// tablesWhere returns the user tables whose storage engine matches.
func tablesWhere(t *testing.T, n *lab.Node, matches func(engine string) bool) (tables []model.TableName) {
	t.Helper()
	rows, err := n.QueryRows(t.Context(), `SELECT TABLE_SCHEMA AS s, TABLE_NAME AS t, ENGINE AS e FROM information_schema.TABLES
		WHERE ENGINE IS NOT NULL AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')`)
	must(t, err)
	for _, row := range rows {
		if matches(row["e"]) {
			tables = append(tables, model.TableName{Schema: row["s"], Table: row["t"]})
		}
	}
	return tables
}

func checkSameTables(t *testing.T, list string, got, want []model.TableName) {
	t.Helper()
	byName := func(a, b model.TableName) int { return strings.Compare(a.String(), b.String()) }
	slices.SortFunc(got, byName)
	slices.SortFunc(want, byName)
	if !slices.Equal(got, want) {
		t.Errorf("the manifest's %s tables are %v, want %v", list, got, want)
	}
}

func (w *workloadLab) checkRebuild(t *testing.T) {
	w.awaitHealthyVerdict(t)
	w.rebuilding.Store(true)
	defer w.rebuilding.Store(false)

	if code, said := rebuildNow(t, w.Node(3)); code != 0 {
		t.Fatalf("exit code %d: %s", code, said)
	}
	w.awaitHealthyVerdict(t)
}

func (w *workloadLab) checkRebuildIsRefused(t *testing.T) {
	// The workload may have dropped or converted its own tables of this kind.
	must(t, w.Node(1).ExecSQL(t.Context(), "CREATE TABLE lab.sessions (id INT PRIMARY KEY) ENGINE=MEMORY"))
	w.awaitReplicated(t)

	// If the sidecars have not seen the table yet, the rebuild starts, and its preflight finds the table.
	code, said := rebuildNow(t, w.Node(3))
	isRefused := code == 3 && strings.Contains(said, "engines")
	isCancelled := code == 1 && strings.Contains(said, "preflight") && strings.Contains(said, "would be empty in a clone")
	if !isRefused && !isCancelled {
		t.Errorf("exit code %d: %s", code, said)
	}
	must(t, w.Node(1).ExecSQL(t.Context(), "DROP TABLE lab.sessions"))
}

func (w *workloadLab) checkScans(t *testing.T) {
	for _, n := range w.Nodes[1:] {
		requireResult(t, n, 0, nil, "scan")
	}
}

// checkPointInTime restores to the primary's present position.
func (w *workloadLab) checkPointInTime(t *testing.T) {
	position, err := w.Node(1).ExecutedGTIDs(t.Context())
	must(t, err)
	must(t, w.Node(1).ExecSQL(t.Context(), "CREATE DATABASE IF NOT EXISTS lab")) // so that a transaction follows
	w.awaitArchived(t)

	restored, _ := restoredContents(t, w.Cluster, w.replayBase, "--before", gtidAfter(t, position))
	checkSameContents(t, "the restore to "+position, restored, w.control.contentsAt(t, position))
}

// gtidAfter returns the GTID that follows a position such as 0-1-7 or UUID:1-7.
func gtidAfter(t *testing.T, position string) string {
	t.Helper()
	end := strings.LastIndex(position, "-") + 1
	last, err := strconv.Atoi(position[end:])
	must(t, err)
	return strings.Replace(position[:end], ":1-", ":", 1) + strconv.Itoa(last+1)
}

// awaitHealthyVerdict waits until the verdict is healthy, or degraded if the newest backup is incomplete.
func (w *workloadLab) awaitHealthyVerdict(t *testing.T) {
	t.Helper()
	for _, n := range w.Nodes {
		must(t, lab.WaitFor(t.Context(), 2*time.Minute, n.Name+" to report a healthy cluster", func(ctx context.Context) (bool, string) {
			s, err := n.Status(ctx)
			want := admin.ClusterHealthy
			if s.Backups.IsIncomplete() {
				want = admin.ClusterDegraded
			}

			isReady := s.Failover != nil && s.Failover.Ready
			return s.Verdict.State == want && isReady && s.Lease == nil, fmt.Sprintf("%+v, %+v, %v", s.Verdict, s.Failover, err)
		}))
	}
}

// isExplained reports whether a busy machine or the test's own operations explain a node's condition.
func isExplained(id state.ID, isRebuilt bool) bool {
	always := []state.ID{state.Lagging, state.Drilling, state.WarmingUp, state.Rebuilding, state.Swapping, state.CatchingUp, state.Recovering}
	duringRebuild := []state.ID{state.ServerDown, state.NotListening, state.StoppedForRebuild, state.ShutDown, state.Starting, state.Offline,
		state.NoSource, state.Unattached, state.NotReplicating, state.ReceiverStopped, state.ApplierStopped, state.ThreadsStopped, state.Connecting}
	return slices.Contains(always, id) || isRebuilt && slices.Contains(duringRebuild, id)
}

// watchStatus fails the test if a sidecar reports a fault of its node before stop is called.
func (w *workloadLab) watchStatus(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	reports := map[string]string{} // the first of each kind
	report := func(kind, text string) {
		if reports[kind] == "" {
			reports[kind] = time.Now().Format(time.TimeOnly) + " " + text
			t.Logf("%s: %s", kind, reports[kind])
		}
	}

	var watcher sync.WaitGroup
	watcher.Go(func() {
		for lab.Sleep(ctx, time.Second) == nil {
			for _, n := range w.Nodes {
				wasRebuilding := w.rebuilding.Load()
				self, err := n.OwnStatus(ctx)
				if err != nil {
					continue
				}

				isRebuilt := n == w.Node(3) && (wasRebuilding || w.rebuilding.Load())
				for _, condition := range self.Conditions {
					if !isExplained(condition.ID, isRebuilt) {
						report(n.Name+" reported "+string(condition.ID), condition.Detail())
					}
				}
			}
		}
	})

	return func() {
		cancel()
		watcher.Wait()
		for _, kind := range slices.Sorted(maps.Keys(reports)) {
			t.Errorf("%s: %s", kind, reports[kind])
		}
	}
}

// checkNothingWasRepaired checks that the sidecars ran only backups and the requested rebuilds, and that none failed.
func (w *workloadLab) checkNothingWasRepaired(t *testing.T) {
	history, err := w.Node(1).RebuildHistory(t.Context())
	must(t, err)
	for _, r := range history {
		isRequested := r.Trigger == state.TriggerManual || r.Trigger == state.TriggerBackup
		if !isRequested || r.Outcome == model.Failed {
			t.Errorf("%s: %s %s %s: %s", r.Node, r.Trigger, r.Cause.Reason, r.Outcome, r.Error)
		}
	}

	for _, n := range w.Nodes[1:] {
		scan, err := n.ScanStatus(t.Context())
		must(t, err)
		if len(scan.Diffs)+len(scan.Repaired) > 0 {
			t.Errorf("%s: rows differ in %v, and were repaired in %v", n.Name, scan.Diffs, scan.Repaired)
		}
	}
}
