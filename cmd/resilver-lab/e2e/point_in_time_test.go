//go:build proof

package e2e

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"resilver/cmd/resilver-lab/lab"
	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
)

var archiveSettings = map[string]string{"backup.archive_binlogs": "true", "backup.archive_interval": "2s", "backup.schedule": `"0 2 1 1 *"`}

// upForPointInTime starts a cluster with the binary log archive, and waits for its first restorable window. It then creates
// shop.orders with the rows 1 to 3, so that only the archive has them.
func upForPointInTime(t *testing.T, o lab.Options, store string, set map[string]string) *restoreLab {
	t.Helper()
	settings := maps.Clone(archiveSettings)
	maps.Copy(settings, set)
	began := time.Now()
	c := upWithStore(t, o, store, settings)
	c.awaitWindowAfter(t, began)
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))

	must(t, c.Node(1).ExecSQL(t.Context(),
		"CREATE DATABASE shop",
		"CREATE TABLE shop.orders (id INT PRIMARY KEY)",
		"INSERT INTO shop.orders VALUES (1), (2), (3)",
		"CREATE EVENT shop.nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO SET @a = 1"))
	return c
}

// awaitWindowAfter waits until a timeline that has begun after the given time can restore to the present.
func (c *restoreLab) awaitWindowAfter(t *testing.T, began time.Time) (timeline *backup.Timeline) {
	t.Helper()
	repo, err := backup.Open(config.Backup{Store: c.store})
	must(t, err)
	now := time.Now()
	must(t, lab.WaitFor(t.Context(), 5*time.Minute, "a restorable window", func(ctx context.Context) (bool, string) {
		timelines, err := repo.Timelines(ctx)
		if len(timelines) == 0 {
			return false, fmt.Sprint("no timeline: ", err)
		}
		timeline = timelines[len(timelines)-1]
		window, err := timeline.Window(ctx, model.BackupEvidence{})
		return timeline.Started.After(began) && window.Oldest() != nil && window.Until.After(now), fmt.Sprint(timeline.TimelineInfo, window.Until, err)
	}))
	return timeline
}

// commitAlone runs a statement on the primary, and returns its GTID.
func (c *restoreLab) commitAlone(t *testing.T, statement string) string {
	t.Helper()
	primary := c.writablePrimary(t)
	rows, err := primary.ExecutedGTIDs(t.Context())
	must(t, err)
	must(t, primary.ExecSQL(t.Context(), statement))
	var before, after gtidset.Set
	must(t, gtidset.ParseAll(gtidset.Texts{&before: rows, &after: c.awaitReplicated(t)}))
	return after.Subtract(before).String()
}

// requireOrderIDs checks that a new write reaches the nodes, and that they have exactly these orders.
func (c *restoreLab) requireOrderIDs(t *testing.T, want string, nodes ...*lab.Node) {
	t.Helper()
	c.requireOrders(t, fmt.Sprint(strings.Count(want, ",")+1), nodes...)
	for _, n := range nodes {
		if got, err := n.QueryValue(t.Context(), "SELECT GROUP_CONCAT(id ORDER BY id) FROM shop.orders"); err != nil || got != want {
			t.Fatalf("%s has the orders %s, want %s: %v", n.Name, got, want, err)
		}
	}
}

// requireResult runs a command that may take minutes, and checks its exit code and its output.
func requireResult(t *testing.T, n *lab.Node, wantCode int, wantTexts []string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	stdout, stderr, code, err := n.RunResilverOutput(ctx, args...)
	t.Logf("resilver %s on %s:\n%s%s", strings.Join(args, " "), n.Name, stdout, stderr)
	must(t, err)
	if code != wantCode {
		t.Fatalf("exit code %d, want %d", code, wantCode)
	}
	for _, want := range wantTexts {
		if !strings.Contains(stdout+stderr, want) {
			t.Errorf("the output lacks %q", want)
		}
	}
}

// TestPointInTimeRestore undoes a DELETE, fails over, and then restores to a time in the timeline that followed.
func TestPointInTimeRestore(t *testing.T) { onEngines(t, pointInTimeRestore) }

func pointInTimeRestore(t *testing.T, engine string) {
	c := upForPointInTime(t, lab.Options{Engine: engine}, t.TempDir(), nil)
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	last := c.commitAlone(t, "INSERT INTO shop.orders VALUES (4)")
	mistake := c.commitAlone(t, "DELETE FROM shop.orders WHERE id < 4")
	must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.orders VALUES (5)", "DROP EVENT shop.nightly"))
	before := c.awaitReplicated(t)
	first := c.awaitWindowAfter(t, time.Time{})

	requireResult(t, db3, 2, []string{"cannot reach this target", "it can restore from"}, "restore", "--cluster", "--time", "2020-01-01 12:00", "--yes")
	requireOutput(t, db1, "--cluster --before "+mistake+"` on a replica", "restore", "--cluster", "--before", mistake, "--yes")
	began := time.Now()
	requireResult(t, db3, 0, []string{"Last restored:  " + last, "First left out: " + mistake, "discards 3 transactions"},
		"restore", "--cluster", "--before", mistake, "--yes")
	restored, err := db3.ExecutedGTIDs(t.Context())
	must(t, err)
	c.requireOrderIDs(t, "1,2,3,4", c.Nodes...)
	if got := enabledEvents(t, db3) + "/" + enabledEvents(t, db1); got != "nightly/" {
		t.Errorf("the enabled events of the primary and a replica are %s", got)
	}
	history, err := db2.RebuildHistory(t.Context())
	must(t, err)
	if text := fmt.Sprint(history); !strings.Contains(text, "went back to just before transaction "+mistake) {
		t.Errorf("the history does not name the target: %s", text)
	}

	if second := c.awaitWindowAfter(t, began); second.Number != first.Number+1 {
		t.Errorf("timeline %d follows timeline %d", second.Number, first.Number)
	}
	must(t, db3.WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
	must(t, db3.KillAll())
	c.requireOrderIDs(t, "1,2,3,4", db1, db2)
	c.requireNoGTIDReused(t, before, restored)
	must(t, db3.Start(t.Context()))
	must(t, c.WaitAllHealthy(t.Context(), 3*time.Minute))

	c.commitAlone(t, "INSERT INTO shop.orders VALUES (6)")
	time.Sleep(3 * time.Second) // a target is a whole second, and must lie between the two commits
	moment := time.Now().In(time.FixedZone("", 2*3600))
	time.Sleep(2 * time.Second)
	c.commitAlone(t, "DROP DATABASE shop")
	c.awaitWindowAfter(t, began)
	requireResult(t, db3, 0, []string{moment.Format(time.DateTime), moment.UTC().Format(time.DateTime)},
		"restore", "--cluster", "--time", moment.Format(time.RFC3339), "--yes")
	c.requireOrderIDs(t, "1,2,3,4,6", c.Nodes...)
}

// TestPointInTimeRestoreOntoNewMachines restores the end of a lost cluster's encrypted archive into a new cluster.
func TestPointInTimeRestoreOntoNewMachines(t *testing.T) { onEngines(t, pointInTimeOntoNewMachines) }

func pointInTimeOntoNewMachines(t *testing.T, engine string) {
	identity, err := age.GenerateHybridIdentity()
	must(t, err)
	identityFile := filepath.Join(t.TempDir(), "identity")
	must(t, os.WriteFile(identityFile, []byte(identity.String()+"\n"), 0o600))
	settings := map[string]string{"backup.age.recipients": "[" + identity.Recipient().String() + "]"}

	lost := upForPointInTime(t, lab.Options{Engine: engine, DataMB: 1}, t.TempDir(), settings)
	lost.commitAlone(t, "INSERT INTO shop.orders VALUES (4)")
	lost.awaitWindowAfter(t, time.Time{})
	must(t, lost.Stop(t.Context()))

	// The operator is at work while the new cluster takes its first backup.
	maps.Copy(settings, archiveSettings)
	c := upWithStore(t, lab.Options{Engine: engine, DataMB: 1}, lost.store, settings)
	db3 := c.Node(3)
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, "the first backup to begin", func(ctx context.Context) (bool, string) {
		history, err := db3.RebuildHistory(ctx)
		return len(history) > 0, fmt.Sprint(err)
	}))
	_, listing := runResilver(t, db3, "backup", "list", "--config", db3.Config)
	t.Log(listing)
	_, printed, found := strings.Cut(listing, "run on a replica:\n  resilver ")
	if !found {
		t.Fatal("the listing has no command that restores the lost cluster")
	}

	command := append(strings.Fields(printed), "--yes")
	requireResult(t, db3, 1, []string{"--identity FILE"}, append(command, "--plan")...)
	began := time.Now()
	requireResult(t, db3, 0, []string{"another cluster with the same name"}, append(command, "--identity", identityFile)...)
	c.requireOrderIDs(t, "1,2,3,4", c.Nodes...)
	c.awaitWindowAfter(t, began)

	db2 := c.Node(2)
	requireResult(t, db2, 2, []string{"add the ID of a backup of the right one"}, "restore", "--cluster", "--time", "latest", "--plan")
	requireResult(t, db2, 0, nil, "backup", "test", "--follow", "--identity", identityFile)
	for _, n := range []*lab.Node{db2, db3} {
		requireResult(t, n, 3, nil, "backup", "test", "--follow") // the sidecar has not kept the identity
	}
	grep := exec.CommandContext(t.Context(), "grep", "-rlF", "--devices=skip", "-f", identityFile, filepath.Dir(db2.SidecarLog()), filepath.Dir(db3.SidecarLog()))
	if files, _ := grep.CombinedOutput(); len(files) > 0 {
		t.Errorf("the identity is in %s", files)
	}
}

// TestRestoreTest runs restore tests that pass, fail, are cancelled and are killed, all in observe mode.
func TestRestoreTest(t *testing.T) { onEngines(t, restoreTest) }

func restoreTest(t *testing.T, engine string) {
	c := upForPointInTime(t, lab.Options{Engine: engine}, t.TempDir(), map[string]string{"policy.mode": "observe", "backup.test_schedule": `""`})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	c.awaitReplicated(t)
	timeline := c.awaitWindowAfter(t, time.Time{})
	time.Sleep(3 * time.Second) // for the damage to be in another segment than the target
	mistake := c.commitAlone(t, "DELETE FROM shop.orders WHERE id = 3")
	c.awaitWindowAfter(t, time.Time{})

	requireResult(t, db1, 3, []string{"`resilver backup test` on a replica"}, "backup", "test")
	name, repair := damageLastSegmentWithTransactions(t, timeline)
	requireResult(t, db3, 1, []string{name + " is damaged", "the cluster keeps its data"}, "restore", "--cluster", "--before", mistake, "--yes")
	if primary := c.writablePrimary(t); primary != db1 {
		t.Errorf("the primary is %s", primary.Name)
	}
	c.requireOrderIDs(t, "1,2", c.Nodes...)

	c.awaitWindowAfter(t, time.Time{}) // from a new backup
	repair()
	c.commitAlone(t, "INSERT INTO shop.orders VALUES (3)")
	c.commitAlone(t, "DELETE FROM shop.orders WHERE id = 3")
	name, repair = damageLastSegmentWithTransactions(t, c.awaitWindowAfter(t, time.Time{}))
	requireResult(t, db2, 1, []string{name + " is damaged"}, "backup", "test", "--follow")
	requireStagingEmpty(t, db2)
	repair()
	c.takeBackup(t) // sooner than the rate limit allows
	c.commitAlone(t, "CREATE TABLE shop.later (id INT PRIMARY KEY)")
	c.awaitWindowAfter(t, time.Time{})

	gate := filepath.Join(t.TempDir(), "gate")
	restartWithFailpoint(t, db2, "replay.begin=wait:"+gate)
	interrupt := func(reason string, cause func()) {
		t.Helper()
		ended, err := endedRebuilds(t.Context(), db1, db2.Name)
		must(t, err)
		must(t, lab.WaitFor(t.Context(), time.Minute, "a test to start", func(context.Context) (bool, string) {
			code, said := runResilver(t, db2, "backup", "test") // refused until a restarted sidecar knows the Raft state
			return code == 0, said
		}))
		awaitGateReached(t, gate)
		cause()
		if r := awaitRebuildEnd(t, db2, len(ended)+1, time.Minute); r.Outcome != model.Cancelled || !strings.Contains(r.Error, reason) {
			t.Errorf("the test ended with %s: %s", r.Outcome, r.Error)
		}
		requireStagingEmpty(t, db2)
		matches, _ := filepath.Glob(gate + "*")
		for _, file := range matches {
			must(t, os.Remove(file))
		}
		must(t, c.WaitAllHealthy(t.Context(), time.Minute))
	}
	interrupt("cancelled by", func() {
		requireOutput(t, db2, "db2 is running a restore test", "status")
		requireExitCode(t, db2, 0, "cancel")
		must(t, os.WriteFile(gate, nil, 0o644))
	})
	interrupt("replay", func() {
		must(t, db2.Kill(t.Context(), lab.Sidecar))
		db2.SetSidecarEnv()
		must(t, db2.StartSidecar())
	})

	requireOutput(t, db1, name+" is damaged", "status") // cancelled tests leave the last result
	requireResult(t, db2, 0, []string{"passed", "1 transaction up to"}, "backup", "test", "--follow")
	requireStagingEmpty(t, db2)
	requireOutput(t, db1, "restore-test", "history")
	if code, said := runResilver(t, db1, "status"); strings.Contains(said, "RESTORE TEST FAILED") {
		t.Errorf("exit code %d: %s", code, said)
	}
	if findings, _ := filepath.Glob(timeline.Location() + "/finding-*"); len(findings) > 0 {
		t.Errorf("the segment was put back, but the store has %v", findings)
	}
	c.requireOrderIDs(t, "1,2", c.Nodes...)
}

// requireStagingEmpty checks that a restore test has left no data behind.
func requireStagingEmpty(t *testing.T, n *lab.Node) {
	t.Helper()
	awaitSettled(t, n)
	if exists(filepath.Join(stagingArea(t, n), "new")) {
		t.Errorf("%s: the restored data was left behind", n.Name)
	}
}

// damageLastSegmentWithTransactions flips a bit in a segment. It returns the segment's name in messages.
func damageLastSegmentWithTransactions(t *testing.T, timeline *backup.Timeline) (name string, repair func()) {
	t.Helper()
	segment := timeline.Last
	for segment.Transactions == 0 {
		var err error
		segment, err = timeline.Segment(t.Context(), segment.Number-1)
		must(t, err)
	}
	path := filepath.Join(timeline.Location(), segment.Archive.Name)
	intact, err := os.ReadFile(path)
	must(t, err)
	damaged := append([]byte{}, intact...)
	damaged[len(damaged)/2] ^= 1
	must(t, os.WriteFile(path, damaged, 0o600))
	return fmt.Sprintf("segment %d in %s", segment.Number, timeline.Location()), func() { must(t, os.WriteFile(path, intact, 0o600)) }
}

// TestRestoreTestNeedsKeys encrypts the tables and the store. No replica can test until it gets the age identity, and on MySQL
// only the one that made the backup can then.
func TestRestoreTestNeedsKeys(t *testing.T) { onEngines(t, restoreTestNeedsKeys) }

func restoreTestNeedsKeys(t *testing.T, engine string) {
	identity, err := age.GenerateHybridIdentity()
	must(t, err)
	c := upForPointInTime(t, lab.Options{Engine: engine, Encrypted: true}, t.TempDir(),
		map[string]string{"backup.age.recipients": "[" + identity.Recipient().String() + "]"})
	maker := c.awaitWindowAfter(t, time.Time{}).Backups()[0].Node

	requireResult(t, c.Node(2), 3, []string{"not tested", "--identity FILE"}, "backup", "test", "--follow")
	awaitStatusText := func(want string) {
		t.Helper()
		must(t, lab.WaitFor(t.Context(), 3*time.Minute, "the status to say "+want, func(context.Context) (bool, string) {
			_, said := runResilver(t, c.Node(1), "status")
			return strings.Contains(said, want), said
		}))
	}
	awaitStatusText("db2, db3: the age identity is kept elsewhere")
	requireResult(t, c.Node(1), 0, []string{"not tested"}, "status")

	identityFile := filepath.Join(t.TempDir(), "identity")
	must(t, os.WriteFile(identityFile, []byte(identity.String()+"\n"), 0o600))
	slot := time.Now().Add(90 * time.Second).UTC()
	for _, n := range c.Nodes[1:] {
		must(t, n.SetConfig(map[string]string{"backup.age.identity_file": identityFile, "backup.test_schedule": fmt.Sprintf(`"%d %d * * *"`, slot.Minute(), slot.Hour())}))
		restartSidecar(t, c.Cluster, n)
	}
	must(t, lab.WaitFor(t.Context(), 5*time.Minute, "the scheduled test to pass", func(ctx context.Context) (bool, string) {
		history, err := c.Node(1).RebuildHistory(ctx)
		if err != nil || len(history) == 0 || history[0].By != model.ByTestSchedule || history[0].Outcome == "" {
			return false, fmt.Sprint(len(history), " records; ", err)
		}
		if r := history[0]; r.Outcome != model.Passed || r.Test.Transactions < 4 || engine == lab.MySQL && r.Node != maker {
			t.Fatalf("the test on %s %s: %s; %+v", r.Node, r.Outcome, r.Error, r.Test)
		}
		return true, ""
	}))
}
