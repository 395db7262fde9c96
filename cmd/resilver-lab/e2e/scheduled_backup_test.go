//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestScheduledBackup takes manual and scheduled backups into a directory store, and follows them in the status.
func TestScheduledBackup(t *testing.T) { onEngines(t, scheduledBackup) }

func scheduledBackup(t *testing.T, engine string) {
	store := config.Backup{Store: filepath.Join(t.TempDir(), "store")}
	c := upOn(t, engine, map[string]string{"backup.store": store.Store})
	db2, db3 := c.Node(2), c.Node(3)

	missingStoreIsRefused(t, db2)
	must(t, os.Mkdir(store.Store, 0o700))
	repo, err := backup.Open(store)
	must(t, err)

	manual := uploadLetsOthersHeal(t, c, repo)
	plantOldBackups(t, repo, "own", manual.ClusterID)
	plantOldBackups(t, repo, "predecessor", "another-id")

	scheduled := killedUploadIsTakenOver(t, c, store.Store)
	want := []string{scheduled.ID, manual.ID, "own-10d", "predecessor-10d", "predecessor-20d", "predecessor-30d"}
	slices.Sort(want)
	must(t, lab.WaitFor(t.Context(), time.Minute, "only this cluster's old backups to expire", func(context.Context) (bool, string) {
		entries, err := os.ReadDir(store.Store)
		var got []string
		for _, entry := range entries {
			got = append(got, entry.Name())
		}
		return slices.Equal(got, want), fmt.Sprint(got, err)
	}))

	// A sidecar lists the store when it starts.
	must(t, os.RemoveAll(scheduled.Backup))
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, db3, "keep.uploading=wait:"+gate)
	awaitBackupStatus(t, c, "the deleted backup to be forgotten", func(s *admin.BackupStatus) bool { return s.Newest.ID == manual.ID })
	awaitMembership(t, c)

	uploadYieldsToOwnRebuild(t, c, db3, gate)
	if n := len(scheduledRecords(t, db2)); n != 2 {
		t.Errorf("the slot has %d attempts, want the killed one and its replacement", n)
	}
}

// TestWeeklyBackupOutlastsExpiryByRelease06 gives backup.keep_weekly only to the primary, which takes no backups. A replica
// that runs 0.6 takes them, and expires the old ones.
func TestWeeklyBackupOutlastsExpiryByRelease06(t *testing.T) {
	c := upWithStore(t, lab.Options{Engine: "mariadb", Binary: buildRelease(t, "2d0ee6f2")}, t.TempDir(), nil)
	db1, db2 := c.Node(1), c.Node(2)
	requireResult(t, db2, 0, nil, "backup", "--follow")
	repo, err := backup.Open(config.Backup{Store: c.store})
	must(t, err)
	manual, err := repo.List(t.Context())
	must(t, err)
	plantOldBackups(t, repo, "own", manual[0].ClusterID)

	await := func(what string, done func(list string) bool) {
		t.Helper()
		must(t, lab.WaitFor(t.Context(), 150*time.Second, what, func(ctx context.Context) (bool, string) {
			list, said, code, err := db1.RunResilverOutput(ctx, "backup", "list", "--from", c.store)
			return err == nil && code == 0 && done(list), list + said
		}))
	}
	must(t, db1.SetConfig(map[string]string{"backup.keep_weekly": "3"}))
	restartWithBinary(t, db1, binary)
	await("two backups to be marked", func(list string) bool { return strings.Count(list, "weekly until") == 2 })

	at := time.Now().UTC().Add(time.Minute + 10*time.Second)
	must(t, db2.SetConfig(map[string]string{"backup.schedule": fmt.Sprintf("'%d %d * * *'", at.Minute(), at.Hour())}))
	restartWithFailpoint(t, db2, "")
	await("the unmarked backup to expire, and the new one to be marked", func(list string) bool {
		return !strings.Contains(list, "own-30d") && strings.Count(list, "weekly until") == 3
	})
	requireOutput(t, db1, "own-20d", "backup", "list", "--from", c.store)
}

// awaitBackupStatus waits until the status of every running sidecar satisfies ok.
func awaitBackupStatus(t *testing.T, c *lab.Cluster, what string, ok func(*admin.BackupStatus) bool) {
	t.Helper()
	for i := 1; i <= 3; i++ {
		must(t, lab.WaitFor(t.Context(), 3*time.Minute, what, func(ctx context.Context) (bool, string) {
			s, err := c.Node(i).Status(ctx)
			return err == nil && s.Backups != nil && ok(s.Backups), fmt.Sprintf("%s: %+v, %v", c.Node(i).Name, s.Backups, err)
		}))
	}
}

func scheduledRecords(t *testing.T, n *lab.Node) []model.Record {
	t.Helper()
	history, err := n.RebuildHistory(t.Context())
	must(t, err)
	return slices.DeleteFunc(history, func(r model.Record) bool { return !r.IsScheduledBackup() })
}

// requireOutput runs a command, and checks that its output contains want.
func requireOutput(t *testing.T, n *lab.Node, want string, args ...string) {
	t.Helper()
	_, said := runResilver(t, n, args...)
	t.Logf("resilver %s on %s:\n%s", strings.Join(args, " "), n.Name, said)
	if !strings.Contains(said, want) {
		t.Errorf("the output lacks %q", want)
	}
}

func missingStoreIsRefused(t *testing.T, n *lab.Node) {
	t.Helper()
	requireOutput(t, n, "`resilver install` on "+n.Name, "backup")
	requireOutput(t, n, "backup-store", "doctor")
	if history, err := n.RebuildHistory(t.Context()); err != nil || len(history) > 0 {
		t.Errorf("a clone was started: %+v, %v", history, err)
	}
}

// uploadLetsOthersHeal holds the upload of a manual backup on db2, while db3 is rebuilt from db2.
func uploadLetsOthersHeal(t *testing.T, c *lab.Cluster, repo *backup.Repository) *backup.Backup {
	t.Helper()
	primary, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, primary.ExecSQL(t.Context(), "CREATE EVENT lab.nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO SET @a = 1"))
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, db2, "keep.uploading=wait:"+gate)
	awaitMembership(t, c)
	requireExitCode(t, db2, 0, "backup")
	awaitGateReached(t, gate)

	if code, said := runResilver(t, db3, "rebuild", "--from", db2.Name, "--follow"); code != 0 {
		t.Fatalf("a rebuild during the upload: exit code %d: %s", code, said)
	}
	awaitBackupStatus(t, c, "the upload to show", func(s *admin.BackupStatus) bool { return s.Running != "" && s.Newest == nil })
	requireOutput(t, primary, "db2 is taking one now", "status")
	if ended, err := endedRebuilds(t.Context(), primary, db2.Name); err != nil || len(ended) > 0 {
		t.Errorf("the history shows an outcome during the upload: %+v, %v", ended, err)
	}

	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitRebuildEnd(t, db2, 1, time.Minute)
	listed, err := repo.List(t.Context())
	if r.Outcome != model.Passed || err != nil || len(listed) != 1 || listed[0].Location() != r.Backup {
		t.Fatalf("the backup: %+v; the store: %v, %v", r, listed, err)
	}
	b := listed[0]
	t.Logf("startup options %v, plugins %v", b.StartupOptions, b.Plugins)
	if b.Scheduled || b.ClusterID == "" || b.StartupOptions["innodb_page_size"] != "16384" || len(b.Events) != 1 {
		t.Errorf("the manifest: %+v", b.Manifest)
	}
	awaitBackupStatus(t, c, "the backup to show", func(s *admin.BackupStatus) bool { return s.Newest != nil && s.Newest.ID == r.ID })
	return b
}

// plantOldBackups stores three scheduled backups of a cluster with the lab's name, all older than backup.keep.
func plantOldBackups(t *testing.T, repo *backup.Repository, prefix, clusterID string) {
	t.Helper()
	data := t.TempDir()
	must(t, os.WriteFile(filepath.Join(data, "ibdata1"), []byte("data"), 0o600))
	for _, days := range []int{10, 20, 30} {
		_, err := repo.Save(t.Context(), data, backup.Manifest{
			ID: fmt.Sprintf("%s-%dd", prefix, days), Cluster: "lab", ClusterID: clusterID, Scheduled: true,
			Taken: state.StampOf(time.Now().AddDate(0, 0, -days)),
		}, nil)
		must(t, err)
	}
}

// killedUploadIsTakenOver schedules a backup on all nodes. db2, which took the last one, is killed during its upload.
func killedUploadIsTakenOver(t *testing.T, c *lab.Cluster, store string) model.Record {
	t.Helper()
	primary, db2 := c.Node(1), c.Node(2)
	at := time.Now().UTC().Add(time.Minute + 30*time.Second)
	for i, failpoint := range []string{"", "keep.uploading=kill", ""} {
		n := c.Node(i + 1)
		must(t, n.SetConfig(map[string]string{"backup.schedule": fmt.Sprintf("'%d %d * * *'", at.Minute(), at.Hour())}))
		restartWithFailpoint(t, n, failpoint)
		awaitMembership(t, c)
	}

	awaitSidecarExit(t, db2)
	killed := scheduledRecords(t, primary)[0]
	if left, err := os.ReadDir(filepath.Join(store, killed.ID)); len(left) == 0 {
		t.Errorf("the sidecar was not killed during its upload: %v", err)
	}
	db2.SetSidecarEnv()
	must(t, db2.StartSidecar())
	awaitBackupStatus(t, c, "the failure to show", func(s *admin.BackupStatus) bool {
		return s.Failure != nil && s.Failure.ID == killed.ID && s.Newest.ID != killed.ID
	})
	requireOutput(t, primary, "the sidecar was killed", "status")
	must(t, lab.WaitFor(t.Context(), time.Minute, "the clone to be deleted", func(context.Context) (bool, string) {
		_, err := os.Stat(filepath.Join(stagingArea(t, db2), "new"))
		return os.IsNotExist(err), fmt.Sprint(err)
	}))

	awaitBackupStatus(t, c, "another replica to succeed", func(s *admin.BackupStatus) bool {
		return s.Failure == nil && s.Newest.Node == c.Node(3).Name && s.Due.After(at.Add(time.Hour))
	})
	records := scheduledRecords(t, primary)
	if len(records) != 2 || records[0].Outcome != model.Passed || records[1].Outcome != model.Failed {
		t.Fatalf("the history: %+v", records)
	}
	requireOutput(t, primary, "backups: the newest is "+records[0].ID, "status")
	awaitCommand(t, primary, 0, "backups work again", "events") // logged at the next probe
	return records[0]
}

// uploadYieldsToOwnRebuild requests a rebuild of a node whose upload is held at gate.
func uploadYieldsToOwnRebuild(t *testing.T, c *lab.Cluster, n *lab.Node, gate string) {
	t.Helper()
	requireExitCode(t, n, 0, "backup")
	awaitGateReached(t, gate)
	if code, said := runResilver(t, n, "rebuild", "--follow", "--override", "cooldown,budget-node,budget-cluster"); code != 0 {
		t.Fatalf("a rebuild during the node's own upload: exit code %d: %s", code, said)
	}
	ended, err := endedRebuilds(t.Context(), n, n.Name)
	must(t, err)
	if r := ended[1]; r.Outcome != model.Cancelled || !strings.Contains(r.Error, "higher-priority work") {
		t.Errorf("the backup: %+v", r)
	}
	awaitBackupStatus(t, c, "the upload to end", func(s *admin.BackupStatus) bool { return s.Running == "" && s.Failure == nil })
}
