//go:build proof

package e2e

import (
	"context"
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/prometheus/procfs"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/backup/store/storetest"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

var backupMemoryMB = flag.Int("backup.mb", 200, "the size of the data in TestBackupMemory")

// s3Lab is a MariaDB cluster whose backups are encrypted with age and stored in S3. db2 takes them.
type s3Lab struct {
	restoreLab
	server *storetest.Server
	proxy  *storetest.Proxy // the nodes reach the server through it
	disk   string           // holds the server's objects and unfinished uploads
	taken  int              // the backups that db2 has started

	identityFile string
}

const s3Prefix = "prod/orders"

func upWithS3(t *testing.T, o lab.Options, disk string, set map[string]string) *s3Lab {
	t.Helper()
	identity, err := age.GenerateHybridIdentity()
	must(t, err)
	identityFile := filepath.Join(t.TempDir(), "backup.key")
	must(t, os.WriteFile(identityFile, []byte(identity.String()+"\n"), 0o600))

	server := storetest.Start(t, storetest.Options{Dir: disk})
	proxy := server.Proxy()
	cfg := proxy.Config(s3Prefix)
	set["backup.s3.endpoint"] = cfg.S3.Endpoint
	set["backup.s3.access_key_id"] = cfg.S3.AccessKeyID
	set["backup.s3.secret_access_key_file"] = cfg.S3.SecretAccessKeyFile
	set["backup.age.recipients"] = "[" + identity.Recipient().String() + "]"
	set["backup.age.identity_file"] = identityFile

	o.Engine = lab.MariaDB
	return &s3Lab{restoreLab: *upWithStore(t, o, cfg.Store, set), server: server, proxy: proxy, disk: disk, identityFile: identityFile}
}

// TestS3Backup takes a backup into S3, lets further ones fail in each way, and then restores the first.
func TestS3Backup(t *testing.T) {
	t.Parallel()
	// The archive begins with an empty redo log. With this much data, the server has some parts when half of it is read.
	c := upWithS3(t, lab.Options{DataMB: 200}, mountSmallDisk(t, "768m"), map[string]string{})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, db1.ExecSQL(t.Context(), "CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY)", "INSERT INTO shop.orders VALUES (1), (2), (3)"))
	c.awaitReplicated(t)

	c.takeBackup(t)
	requireOutput(t, db3, " age", "backup", "list", "--config", db3.Config)
	requireOutput(t, db1, "the newest is "+c.backup, "status")
	if manifest := readFileOrError(c.object("manifest.json")); !strings.Contains(manifest, "data.tar.zst.age") || strings.Contains(manifest, "shop") {
		t.Errorf("the plain manifest: %s", manifest)
	}
	stored := c.storedFiles(t)

	c.cancelledUpload(t)
	c.killedUpload(t)
	c.fullStore(t)
	if now := c.storedFiles(t); now != stored {
		t.Errorf("the failed uploads have left files:\n%s", now)
	}
	c.unreachableStore(t)

	c.takeBackup(t)
	awaitBackupStatus(t, c.Cluster, "the failure to be cleared", func(s *admin.BackupStatus) bool { return s.Failure == nil && s.Newest.ID == c.backup })
	c.dropShop(t)
	c.damagedObject(t)

	dir := filepath.Join(c.Dir, "restored")
	output, stop := serveRestored(t, c.Cluster, db3, c.backup, "--to", dir)
	if said := runPrinted(t, c.Cluster, t.TempDir(), output, "Browse the data:", "client.cnf", "client.cnf -Ne 'SELECT SUM(id) FROM shop.orders'"); said != "6\n" {
		t.Errorf("the client shows %q", said)
	}
	stop()

	c.restoreOn(t, db3)
	c.requireOrders(t, backedUpOrders, c.Nodes...)
	for _, n := range c.Nodes {
		if strings.Contains(readFileOrError(n.SidecarLog()), c.server.SecretKey) {
			t.Errorf("the log of %s has the secret key", n.Name)
		}
	}
	requireOutput(t, db2, "restored", "history")
}

func (c *s3Lab) takeBackup(t *testing.T) {
	t.Helper()
	c.taken++
	requireExitCode(t, c.Node(2), 0, "backup")
	r := awaitRebuildEnd(t, c.Node(2), c.taken, 25*time.Minute)
	if r.Outcome != model.Passed || r.Backup != c.store+"/"+r.ID {
		t.Fatalf("the backup: %+v", r)
	}
	c.backup = r.ID
	awaitCloneRemoved(t, c.Node(2))
}

// object returns the server's file for an object of the newest backup.
func (c *s3Lab) object(name string) string {
	return c.server.Path(s3Prefix + "/" + c.backup + "/" + name)
}

// storedFiles lists the server's objects, and the parts of unfinished uploads.
func (c *s3Lab) storedFiles(t *testing.T) (list string) {
	t.Helper()
	must(t, filepath.WalkDir(c.server.Path(""), func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			list += path + "\n"
		}
		return err
	}))
	return list
}

// holdUpload starts `resilver backup --follow`, and holds the upload halfway. finish lets it go on, and checks that the
// command fails with the given words.
func (c *s3Lab) holdUpload(t *testing.T) (finish func(words string)) {
	t.Helper()
	db2, gate := c.Node(2), filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, db2, "keep.uploading=wait:"+gate)
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
	before := c.storedFiles(t)

	c.taken++
	var stdout, stderr string
	var code int
	ended := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		var err error
		stdout, stderr, code, err = db2.RunResilverOutput(ctx, "backup", "--follow")
		ended <- err
	}()
	awaitGateReached(t, gate)
	if now := c.storedFiles(t); strings.Count(now, "multipart") <= strings.Count(before, "multipart") {
		t.Fatalf("the server has no part of the upload:\n%s", now)
	}

	return func(words string) {
		t.Helper()
		must(t, os.WriteFile(gate, nil, 0o644))
		err := <-ended
		t.Logf("resilver backup --follow:\n%s%s", stdout, stderr)
		if err != nil || code == 0 || !strings.Contains(stdout+stderr, words) {
			t.Errorf("exit code %d, %v; want a failure with %q", code, err, words)
		}
	}
}

// requireNoBackup checks that the history and the status report how db2's last backup ended, and that it is not listed.
func (c *s3Lab) requireNoBackup(t *testing.T, outcome model.Result, words string) {
	t.Helper()
	db1, db2 := c.Node(1), c.Node(2)
	r := awaitRebuildEnd(t, db2, c.taken, 2*time.Minute)
	if r.Outcome != outcome || r.Backup != "" || !strings.Contains(r.Error, words) {
		t.Errorf("want %s with %q: %+v", outcome, words, r)
	}
	awaitBackupStatus(t, c.Cluster, "the outcome to show", func(s *admin.BackupStatus) bool {
		failed := s.Failure != nil && s.Failure.ID == r.ID
		return s.Running == "" && s.Newest.ID == c.backup && failed == (outcome == model.Failed)
	})
	requireOutput(t, db1, words, "history")
	if outcome == model.Failed {
		requireOutput(t, db1, words, "status")
	}
	if code, said := runResilver(t, db1, "backup", "list", "--config", db1.Config); code != 0 || strings.Contains(said, r.ID) || !strings.Contains(said, c.backup) {
		t.Errorf("backup list: exit code %d: %s", code, said)
	}
	awaitCloneRemoved(t, db2)
}

func (c *s3Lab) cancelledUpload(t *testing.T) {
	t.Helper()
	finish := c.holdUpload(t)
	requireExitCode(t, c.Node(2), 0, "cancel")
	finish("cancelled")
	c.requireNoBackup(t, model.Cancelled, "cancelled")
}

func (c *s3Lab) killedUpload(t *testing.T) {
	t.Helper()
	db2 := c.Node(2)
	finish := c.holdUpload(t)
	must(t, db2.Kill(t.Context(), lab.Sidecar))
	db2.SetSidecarEnv()
	must(t, db2.StartSidecar())
	finish("sidecar")
	c.requireNoBackup(t, model.Failed, "the sidecar was killed")
}

func (c *s3Lab) fullStore(t *testing.T) {
	t.Helper()
	finish := c.holdUpload(t)
	free := fillDisk(t, c.disk, 1<<20)
	finish("space")
	free()
	c.requireNoBackup(t, model.Failed, "space")
}

// unreachableStore checks that commands fail soon, and clone nothing, if the server is down when they start.
func (c *s3Lab) unreachableStore(t *testing.T) {
	t.Helper()
	const advice = "check backup.s3.endpoint"
	db2 := c.Node(2)
	c.proxy.SetOutage(storetest.Reset)
	defer c.proxy.SetOutage(storetest.NoOutage)

	requireFailure(t, db2, advice, "backup", "--follow")
	requireFailure(t, db2, advice, "backup", "list", "--config", db2.Config)
	if n := endedRebuildCount(t, db2); n != c.taken {
		t.Errorf("the history has %d backups, want %d: a clone was started", n, c.taken)
	}
}

// damagedObject changes a bit of the archive and cuts its end off. No restore may use it.
func (c *s3Lab) damagedObject(t *testing.T) {
	t.Helper()
	db3, dir, archive := c.Node(3), filepath.Join(c.Dir, "damaged"), c.object("data.tar.zst.age")
	intact, err := os.ReadFile(archive)
	must(t, err)
	flipped := append([]byte{}, intact...)
	flipped[len(flipped)/2] ^= 1

	for _, damaged := range [][]byte{flipped, intact[:len(intact)/2]} {
		must(t, os.WriteFile(archive, damaged, 0o600))
		requireFailure(t, db3, "damaged", "restore", c.backup, "--to", dir, "--config", db3.Config)
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("the failed restore has left %v", left)
		}
		requireFailure(t, db3, "damaged", "restore", c.backup, "--cluster", "--yes")
		c.requireOrders(t, "dropped", c.Nodes...)
		awaitCloneRemoved(t, db3)
	}
	requireOutput(t, c.Node(1), "damaged", "history")
	if _, said := runResilver(t, db3, "backup", "list", "--config", db3.Config); strings.Contains(said, c.backup) {
		t.Errorf("the truncated backup is listed: %s", said)
	}
	restartSidecar(t, c.Cluster, c.Node(2)) // it lists the store when it starts, and then every five minutes
	awaitBackupStatus(t, c.Cluster, "the truncated backup to be forgotten", func(s *admin.BackupStatus) bool { return s.Newest.ID != c.backup })
	must(t, os.WriteFile(archive, intact, 0o600))
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
}

// requireFailure runs a command, and checks that it fails with the given words.
func requireFailure(t *testing.T, n *lab.Node, words string, args ...string) {
	t.Helper()
	code, said := runResilver(t, n, args...)
	t.Logf("resilver %s on %s:\n%s", strings.Join(args, " "), n.Name, said)
	if code == 0 || !strings.Contains(said, words) {
		t.Errorf("exit code %d; want a failure with %q", code, words)
	}
}

// TestBackupMemory records the peak resident memory of the sidecars during a backup to S3 and a restore of the cluster.
func TestBackupMemory(t *testing.T) {
	const limitMB = 150
	t.Parallel()
	c := upWithS3(t, lab.Options{Nodes: 2, DataMB: *backupMemoryMB}, t.TempDir(), map[string]string{
		"donor.max_rate":       `""`,
		"rebuild.min_free":     "1GiB",
		"quarantine.keep":      "1s", // saves disk space
		"quarantine.keep_last": "false",
	})
	db2 := c.Node(2)
	logPeaks := func(after string) {
		for _, n := range c.Nodes {
			process, err := procfs.NewProc(n.PID(lab.Sidecar))
			must(t, err)
			status, err := process.NewStatus()
			must(t, err)
			t.Logf("peak memory of %s's sidecar after the %s of %d MB: %d MB", n.Name, after, *backupMemoryMB, status.VmHWM/1e6)
			if status.VmHWM >= limitMB*1e6 && os.Getenv("RACE") == "" { // the race detector multiplies memory use
				t.Errorf("the limit is %d MB", limitMB)
			}
		}
	}

	c.takeBackup(t)
	logPeaks("backup")

	restartSidecar(t, c.Cluster, db2) // resets its peak
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	err := db2.RunResilver(ctx, "restore", c.backup, "--cluster", "--yes")
	logPeaks("restore")
	must(t, err)
}
