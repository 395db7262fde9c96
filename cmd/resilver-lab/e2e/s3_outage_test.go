//go:build proof

package e2e

import (
	"context"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/backup/store/storetest"
)

// TestBackupAndRestoreOutlastAnOutageOfTheStore interrupts an upload and a download for two minutes each.
func TestBackupAndRestoreOutlastAnOutageOfTheStore(t *testing.T) {
	const outage = 2 * time.Minute
	t.Parallel()
	c := upWithS3(t, lab.Options{Nodes: 2, DataMB: 100}, t.TempDir(), map[string]string{})
	db2 := c.Node(2)

	var uploads atomic.Int32 // of the archive; the probe begins one too
	// outlast runs work, and begins the outage at the tenth request of op for the archive.
	outlast := func(op string, work func()) map[string]storetest.Count {
		var requests atomic.Int32
		c.proxy.ResetCounts()
		c.proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
			if r.Op == "CreateMultipartUpload" && strings.Contains(r.Key, "data.tar") {
				uploads.Add(1)
			}
			if r.Op == op && strings.Contains(r.Key, "data.tar") && requests.Add(1) == 10 {
				c.proxy.SetOutage(storetest.Hang)
				for i, next := range []storetest.Outage{storetest.Reset, storetest.SlowDown, storetest.NoOutage} {
					time.AfterFunc(outage/3*time.Duration(i+1), func() { c.proxy.SetOutage(next) })
				}
			}
			r.Forward(w)
		})
		began := time.Now()
		if work(); time.Since(began) < outage {
			t.Fatalf("the outage has missed %s", op)
		}
		t.Logf("%s: done after %s with %v", op, time.Since(began), c.proxy.Counts())
		return c.proxy.Counts()
	}

	outlast("UploadPart", func() { c.takeBackup(t) })
	if clones := endedRebuildCount(t, db2); clones != 1 || uploads.Load() != 1 {
		t.Errorf("%d clones and %d uploads", clones, uploads.Load())
	}

	dir := filepath.Join(c.Dir, "restored")
	counts := outlast("GetObject", func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		must(t, db2.RunResilver(ctx, "restore", c.backup, "--to", dir, "--config", db2.Config))
	})
	// Beside the archive, the count has the beginning that the restore checks first.
	if got, size := counts["GetObject"].ResponseBytes, int64(len(readFileOrError(c.object("data.tar.zst.age")))); got > size+8<<20 {
		t.Errorf("%d bytes were downloaded for an archive of %d", got, size)
	}

	output, stop := serveRestored(t, c.Cluster, db2, c.backup, "--to", dir)
	defer stop()
	requireDonorsRows(t, db2, func(query string) string {
		return strings.TrimSpace(runPrinted(t, c.Cluster, t.TempDir(), output, "Browse the data:", "client.cnf", "client.cnf -Ne '"+query+"'"))
	})
}
