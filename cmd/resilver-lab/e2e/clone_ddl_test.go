//go:build proof

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/workload"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

var ddlRounds = flag.Int("ddl.rounds", 5, "how many rebuilds and backups TestRebuildsAndBackupsDuringDDL takes on each engine")

// newDDLGenerator returns a generator for the primary, half of whose steps are DDL.
func newDDLGenerator(t *testing.T, primary *lab.Node) *workload.Generator {
	t.Helper()
	return workload.New(openAsRoot(t, primary), workload.Options{
		Flavor: primary.Engine(), Seed: seedOfRun(), Engines: clonedEngines[primary.Engine()], DDLPercent: 50,
	})
}

// whileDDLRuns calls work while the generator runs as fast as the replica can follow.
func whileDDLRuns(t *testing.T, g *workload.Generator, primary, replica *lab.Node, work func()) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() {
		var err error
		for step := 1; err == nil && ctx.Err() == nil; step++ {
			if err = g.Step(t.Context()); err == nil && step%10 == 0 {
				executed, _ := primary.ExecutedGTIDs(ctx)
				_ = replica.WaitExecuted(ctx, executed, time.Minute)
			}
		}
		result <- err
	}()

	defer func() { stop(); must(t, <-result) }()
	work()
}

// clonesIn returns how many clones an operation took.
func clonesIn(record model.Record) (clones int) {
	for _, step := range record.Steps {
		if step.Name == state.StepStage {
			clones++
		}
	}
	return clones
}

// TestRebuildsAndBackupsDuringDDL requires every rebuild and backup to succeed, from the primary and from a replica in
// turn. Each result must equal a plain replica at the same position.
func TestRebuildsAndBackupsDuringDDL(t *testing.T) { onEngines(t, rebuildsAndBackupsDuringDDL) }

func rebuildsAndBackupsDuringDDL(t *testing.T, engine string) {
	options := lab.Options{Engine: engine, DataMB: 1, PoolMB: 32, SidecarConfig: unattendedPolicy()}
	maps.Copy(options.SidecarConfig, map[string]string{
		"policy.mode": "observe", "backup.store": t.TempDir(), "donor.primary": "allowed", "donor.max_lag": "10m",
	})
	if engine == lab.MariaDB {
		options.MysqldOptions = []string{"innodb_log_file_size=96M"} // the default; DDL overruns the lab's small log
	}
	c := upWith(t, options)
	must(t, c.WaitRecordedAsPrimary(t.Context(), c.Node(1), time.Minute))
	primary, n, replica := c.Node(1), c.Node(2), c.Node(3)
	control := startControlReplica(t, primary)
	g := newDDLGenerator(t, primary)

	operations, clones := 0, 0
	run := func(want model.Result, args ...string) (record model.Record) {
		whileDDLRuns(t, g, primary, replica, func() {
			awaitCommand(t, n, 0, "", args...)
			operations++
			record = awaitRebuildEnd(t, n, operations, 10*time.Minute)
		})
		if record.Outcome != want {
			t.Fatalf("%s: %s: %s", strings.Join(args, " "), record.Outcome, record.Error)
		}
		clones += clonesIn(record)
		return record
	}

	for round := range *ddlRounds {
		donor := []*lab.Node{replica, primary}[round%2]

		record := run(model.Passed, "backup", "--from", donor.Name)
		var manifest struct {
			Executed string `json:"gtid_executed"`
		}
		must(t, json.Unmarshal([]byte(readFileOrError(filepath.Join(record.Backup, "manifest.json"))), &manifest))
		restored, _ := restoredContents(t, c, record.ID)
		checkSameContents(t, "backup "+record.ID, restored, control.contentsAt(t, manifest.Executed))

		record = run(model.Healed, "rebuild", "--from", donor.Name)
		position, err := primary.ExecutedGTIDs(t.Context())
		must(t, err)
		must(t, n.WaitExecuted(t.Context(), position, 5*time.Minute))
		checkSameContents(t, "rebuild "+record.ID, contentsOf(t, openAsRoot(t, n)), control.contentsAt(t, position))
		awaitHealthyStatus(t, n)

		t.Logf("%d rebuilds and backups took %d clones, up to %s", operations, clones, position)
	}
}

// TestCloneThatDDLSpoilsIsTakenAgain gives the donor a tool that fails once, after DDL has run, as the real one may on
// a renamed file.
func TestCloneThatDDLSpoilsIsTakenAgain(t *testing.T) {
	t.Parallel()
	c := upForManualClones(t, lab.MariaDB, 3, nil)
	primary, n, donor := c.Node(1), c.Node(2), c.Node(3)
	marks, err := c.MkdirForServerUser("marks")
	must(t, err)
	tools := filepath.Join(c.Dir, "tools")
	must(t, os.Mkdir(tools, 0o755))
	realTool := c.ToolPath("mariadb-backup")
	started, spoiled := filepath.Join(marks, "started"), filepath.Join(marks, "spoiled")
	script := fmt.Sprintf(`#!/bin/sh
if [ "$1" != --version ] && mkdir %s 2>/dev/null; then
	until [ -e %s ]; do sleep 0.1; done
	exit 1
fi
exec %s "$@"
`, started, spoiled, realTool)
	must(t, os.WriteFile(filepath.Join(tools, "mariadb-backup"), []byte(script), 0o755))
	must(t, donor.StopSidecar(t.Context()))
	donor.SetSidecarEnv("PATH=" + tools + ":" + filepath.Dir(realTool) + ":" + os.Getenv("PATH"))
	must(t, donor.StartSidecar())
	awaitMembership(t, c)

	spoilErr := make(chan error, 1)
	go func() {
		err := lab.WaitFor(t.Context(), time.Minute, "the tool to start", func(context.Context) (bool, string) {
			_, err := os.Stat(started)
			return err == nil, fmt.Sprint(err)
		})
		spoilErr <- errors.Join(err, primary.ExecSQL(t.Context(), "CREATE TABLE lab.spoiler (id INT PRIMARY KEY)"), os.Mkdir(spoiled, 0o755))
	}()

	awaitCommand(t, n, 0, "", "rebuild", "--from", donor.Name)
	must(t, <-spoilErr)
	if record := awaitHealed(t, n, 1); clonesIn(record) != 2 || record.DonorFault != "" {
		t.Errorf("healed with %d clones, donor fault %q", clonesIn(record), record.DonorFault)
	}
}

// TestPrimaryDiesWhileOnlyAcknowledgingReplicaIsDonor checks that a clone holds up neither commits nor DDL, nor the
// promotion of its donor.
func TestPrimaryDiesWhileOnlyAcknowledgingReplicaIsDonor(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		f := upFailoverLab(t, failoverSetup{engine: engine, nodes: 3, managed: state.SemiSyncStrict})
		primary, n, donor := f.Node(1), f.Node(2), f.Node(3)
		must(t, donor.SetConfig(map[string]string{"donor.max_rate": map[string]string{lab.MySQL: "1500K", lab.MariaDB: "600K"}[engine]}))
		restartSidecar(t, f.Cluster, donor)
		f.awaitFailoverReady()

		must(t, n.ExecSQL(t.Context(), "STOP REPLICA"))
		f.awaitAcknowledgers(1)
		id := startClone(t, n, donor)
		g := newDDLGenerator(t, primary)
		for range 50 {
			must(t, g.Step(t.Context()))
		}
		executed, err := primary.ExecutedGTIDs(t.Context())
		must(t, err)
		must(t, donor.WaitExecuted(t.Context(), executed, 30*time.Second))
		f.awaitAcknowledgers(1)
		if cloneInProgress(t, n) != id {
			t.Fatal("the clone started again")
		}

		must(t, primary.KillAll())
		must(t, f.WaitRecordedAsPrimary(t.Context(), donor, time.Minute))

		f.startStoppedPrograms()
		f.requireNothingLost()
		checkSameContents(t, "the rebuilt node", contentsOf(t, openAsRoot(t, n)), contentsOf(t, openAsRoot(t, donor)))
	})
}
