//go:build proof

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// These tests check that what the status calls restorable is, and that resilver takes a new backup when it no longer is.

const stockDigest = "SELECT CONCAT(COUNT(*), ':', SUM(id * n)) FROM shop.stock"

// upWithStock starts a cluster with a backup schedule whose next slot is far away, and creates the table shop.stock.
func upWithStock(t *testing.T, engine string, archive bool) *restoreLab {
	t.Helper()
	var c *restoreLab
	if o := (lab.Options{Engine: engine}); archive {
		c = upForPointInTime(t, o, t.TempDir(), nil)
	} else {
		c = upWithStore(t, o, t.TempDir(), map[string]string{"backup.schedule": `"0 2 29 2 *"`, "backup.archive_interval": "2s"})
	}
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE DATABASE IF NOT EXISTS shop",
		"CREATE TABLE shop.stock (id INT PRIMARY KEY, n INT)", "INSERT INTO shop.stock VALUES (1, 10), (2, 20), (3, 30)"))
	c.awaitReplicated(t)
	// A new cluster's first scan would find drift that a test means to get into a backup, and turning semi-sync on
	// reconnects the donor.
	c.awaitStatusWith(t, 3*time.Minute, "verified by checksum: db2 at", ", db3 at", "; protected")
	return c
}

// takeBackup has db2 take a backup from db3, and returns its ID.
func (c *restoreLab) takeBackup(t *testing.T) string {
	t.Helper()
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
	requireResult(t, c.Node(2), 0, nil, "backup", "--from", "db3", "--follow")
	awaitSettled(t, c.Node(2))
	status, err := c.Node(2).Status(t.Context())
	must(t, err)
	return status.Backups.Newest.ID
}

// awaitStatusWith waits until db1's status has all of the texts.
func (c *restoreLab) awaitStatusWith(t *testing.T, within time.Duration, texts ...string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), within, "the status to say "+strings.Join(texts, ", "), func(context.Context) (bool, string) {
		_, said := runResilver(t, c.Node(1), "status")
		for _, text := range texts {
			if !strings.Contains(said, text) {
				return false, said
			}
		}
		return true, ""
	}))
}

// requireHealsItself ends the pause in which the test has seen the fault, and waits for a backup that expires like a
// scheduled one, and for a healthy verdict.
func (c *restoreLab) requireHealsItself(t *testing.T) {
	t.Helper()
	began := time.Now()
	requireExitCode(t, c.Node(1), 0, "resume")
	c.awaitStatusWith(t, 6*time.Minute, "HEALTHY")
	history, err := c.Node(1).RebuildHistory(t.Context())
	must(t, err)
	for _, r := range history {
		if r.By == model.ByBackupSchedule && r.Outcome == model.Passed && r.Started.After(began) {
			return
		}
	}
	t.Fatal("the cluster is called healthy without a new backup")
}

// requireRestoresStock checks that a restore with these flags has the primary's rows.
func (c *restoreLab) requireRestoresStock(t *testing.T, flags ...string) {
	t.Helper()
	want, err := c.Node(1).QueryValue(t.Context(), stockDigest)
	must(t, err)
	if got := queryRestored(t, c.Cluster, c.Node(2), stockDigest, flags...); got != want {
		t.Errorf("the restore has the rows %s, and the primary %s", got, want)
	}
}

func (c *restoreLab) pause(t *testing.T) {
	t.Helper()
	requireExitCode(t, c.Node(1), 0, "pause", "--reason", "to see the status")
}

func flipBit(t *testing.T, path string) {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	data[len(data)/2] ^= 1
	must(t, os.WriteFile(path, data, 0o600))
}

func TestRestoreAvoidsABackupWithItsDonorsDrift(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithStock(t, engine, true)
		db2, db3 := c.Node(2), c.Node(3)
		good := c.takeBackup(t)
		requireResult(t, db3, 0, nil, "scan", "shop.stock")
		must(t, db3.ExecUnlogged(t.Context(), "UPDATE shop.stock SET n = 666 WHERE id = 2"))
		drifted := c.takeBackup(t)
		runResilver(t, db3, "scan", "shop.stock")
		must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
		c.commitAlone(t, "INSERT INTO shop.stock VALUES (4, 40)")
		c.awaitWindowAfter(t, time.Time{})

		c.requireRestoresStock(t, "--time", "latest")
		c.awaitStatusWith(t, time.Minute, "HEALTHY", "the newest good one is "+good, "backup "+drifted+" is newer", "shop.stock")
		requireResult(t, db2, 0, []string{"From backup:    " + good}, "restore", "--cluster", "--time", "latest", "--plan")
		requireResult(t, db2, 0, []string{"WARNING: backup " + drifted, "shop.stock"}, "restore", drifted, "--cluster", "--plan")
		requireResult(t, db2, 0, []string{"WARNING: backup " + drifted, "shop.stock"}, "backup", "list", "--config", db2.Config)
		requireResult(t, db2, 0, []string{"WARNING: backup " + drifted, "shop.stock", "onto a doubtful backup"},
			"restore", drifted, "--time", "latest", "--config", db2.Config, "--to", filepath.Join(c.Dir, "doubtful"))
	})
}

func TestDriftThatStopsADonorGetsANewBackup(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithStock(t, engine, false)
		must(t, c.Node(3).ExecUnlogged(t.Context(), "DELETE FROM shop.stock WHERE id = 2"))
		c.takeBackup(t)
		c.pause(t)
		must(t, c.Node(1).ExecSQL(t.Context(), "UPDATE shop.stock SET n = 21 WHERE id = 2"))
		c.awaitStatusWith(t, time.Minute, "no good backup is left", "its donor db3")
		c.requireHealsItself(t)
		c.requireRestoresStock(t)
	})
}

func TestDamagedSegmentEndsTheWindowAndGetsANewBackup(t *testing.T) {
	c := upWithStock(t, lab.MariaDB, true)
	name, _ := damageLastSegmentWithTransactions(t, c.awaitWindowAfter(t, time.Time{}))
	c.commitAlone(t, "INSERT INTO shop.stock VALUES (4, 40)")
	c.awaitWindowAfter(t, time.Time{})

	requireResult(t, c.Node(3), 1, []string{name + " is damaged"}, "backup", "test", "--follow")
	c.pause(t)
	c.awaitStatusWith(t, time.Minute, "DEGRADED", "is not restorable until", name)
	c.requireHealsItself(t)
	c.awaitStatusWith(t, time.Minute, "the last restore test passed")
	c.requireRestoresStock(t, "--time", "latest")
}

func TestRestoreTestCoversEveryBackup(t *testing.T) {
	c := upWithStock(t, lab.MariaDB, true)
	middle := c.takeBackup(t)
	c.commitAlone(t, "INSERT INTO shop.stock VALUES (4, 40)")
	newest := c.takeBackup(t)
	c.awaitWindowAfter(t, time.Time{})

	flipBit(t, filepath.Join(c.store, middle, "data.tar.zst"))
	requireResult(t, c.Node(3), 1, []string{middle, "damaged"}, "backup", "test", "--follow")
	c.awaitStatusWith(t, 4*time.Minute, "HEALTHY", "the last restore test passed")

	flipBit(t, filepath.Join(c.store, newest, "data.tar.zst"))
	requireResult(t, c.Node(3), 1, []string{newest, "damaged"}, "backup", "test", "--follow")
	c.requireRestoresStock(t, "--time", "latest")
}

func TestBackupsWithoutTheArchiveHealThemselves(t *testing.T) {
	c := upWithStock(t, lab.MariaDB, false)
	id := c.takeBackup(t)
	c.pause(t)
	must(t, os.RemoveAll(filepath.Join(c.store, id)))
	c.awaitStatusWith(t, 6*time.Minute, "no good backup is left", "all backups of this cluster are gone")
	c.requireHealsItself(t)
	requireResult(t, c.Node(3), 0, []string{"passed"}, "backup", "test", "--follow")

	archives, err := filepath.Glob(c.store + "/*/data.tar.zst")
	must(t, err)
	flipBit(t, archives[0])
	requireResult(t, c.Node(3), 1, []string{"damaged"}, "backup", "test", "--follow")
	c.pause(t)
	c.awaitStatusWith(t, time.Minute, "no good backup is left", "found it damaged")
	c.requireHealsItself(t)
	c.requireRestoresStock(t)
}

// TestBackupOfAnotherSeriesGetsANewOne changes the manifest to what a backup from an abandoned upgrade would have.
func TestBackupOfAnotherSeriesGetsANewOne(t *testing.T) {
	c := upWithStock(t, lab.MariaDB, true)
	c.pause(t)
	manifests, err := filepath.Glob(c.store + "/*/manifest.json")
	must(t, err)
	for _, path := range manifests {
		text := regexp.MustCompile(`"server_version": "[^"]*"`).ReplaceAllString(readFileOrError(path), `"server_version": "11.8.9-MariaDB"`)
		must(t, os.WriteFile(path, []byte(text), 0o600))
	}
	c.awaitStatusWith(t, time.Minute, "no good backup is left", "is of MariaDB 11.8", "is not restorable until")
	requireResult(t, c.Node(2), 0, []string{"other-series", "none: see below"}, "backup", "list", "--config", c.Node(2).Config)
	c.requireHealsItself(t)
	c.requireRestoresStock(t, "--time", "latest")
}

func TestRestoreToLatestUsesANewerBackup(t *testing.T) {
	c := upWithStock(t, lab.MariaDB, true)
	c.awaitWindowAfter(t, time.Time{})
	for _, n := range c.Nodes {
		must(t, n.SetConfig(map[string]string{"backup.archive_binlogs": "false"}))
		restartSidecar(t, c.Cluster, n)
	}
	c.commitAlone(t, "INSERT INTO shop.stock VALUES (4, 40)")
	c.commitAlone(t, "INSERT INTO shop.orders VALUES (4)")
	id := c.takeBackup(t)

	c.requireRestoresStock(t, "--time", "latest")
	c.commitAlone(t, "DROP DATABASE shop")
	requireResult(t, c.Node(3), 0, []string{"backup " + id + " has later transactions"}, "restore", "--cluster", "--time", "latest", "--yes")
	c.requireOrderIDs(t, "1,2,3,4", c.Nodes...)
}

// TestRestoreTestFindsDriftThatNoScanHas uses drift that is gone from the donor before anything notices it.
func TestRestoreTestFindsDriftThatNoScanHas(t *testing.T) {
	c := upWithStock(t, lab.MariaDB, true)
	db3 := c.Node(3)
	requireResult(t, db3, 0, nil, "scan", "shop.stock") // none is due afterwards
	must(t, db3.ExecUnlogged(t.Context(), "DELETE FROM shop.stock WHERE id = 2"))
	drifted := c.takeBackup(t)
	must(t, db3.ExecUnlogged(t.Context(), "INSERT INTO shop.stock VALUES (2, 20)"))
	c.commitAlone(t, "UPDATE shop.stock SET n = 21 WHERE id = 2")
	c.awaitWindowAfter(t, time.Time{})

	requireResult(t, db3, 1, []string{"error 1032"}, "backup", "test", "--follow")
	c.requireRestoresStock(t, "--time", "latest")
	c.awaitStatusWith(t, 3*time.Minute, "HEALTHY", "backup "+drifted+" is newer", "restorable from")
}
