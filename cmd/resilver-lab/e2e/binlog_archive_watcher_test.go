//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/admin"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
)

// This file records which rows a cluster had at which GTIDs, without the archive's help, and compares restores with that.

// rowsDigest summarises the tables of lab.StartTransferClients.
const rowsDigest = "SELECT CONCAT_WS(' '," +
	" (SELECT CONCAT(COUNT(*), ':', COALESCE(SUM(CRC32(CONCAT_WS(',', id, sum, body))), 0)) FROM lab.writes)," +
	" (SELECT SUM(CRC32(CONCAT_WS(',', id, balance, debits))) FROM lab.accounts))"

func archiveConfig(store string, interval time.Duration) map[string]string {
	return map[string]string{
		"backup.store":            store,
		"backup.schedule":         "0 0 29 2 *", // only new timelines cause backups
		"backup.test_schedule":    `""`,
		"backup.archive_binlogs":  "true",
		"backup.archive_interval": interval.String(),
	}
}

// rowsSnapshot is what a client of the writable primary saw.
type rowsSnapshot struct {
	position gtidset.Set
	digest   string
	at       time.Time
}

// archiveWatcher takes snapshots of the primary's rows in the background.
type archiveWatcher struct {
	cluster  *lab.Cluster
	store    string
	timeline int  // at the last awaitRestorable
	hasHoles bool // the test damages the archive, so that only its window can be read

	mu        sync.Mutex
	snapshots []rowsSnapshot
}

// watchArchive waits for the first restorable window, and takes snapshots until the test ends.
func watchArchive(t *testing.T, c *lab.Cluster, store string) *archiveWatcher {
	t.Helper()
	w := &archiveWatcher{cluster: c, store: store}
	w.awaitRestorable(t, c.Node(1))

	var watchers sync.WaitGroup
	t.Cleanup(watchers.Wait)
	for _, n := range c.Nodes {
		watchers.Go(func() {
			for lab.Sleep(t.Context(), 2*time.Second) == nil {
				if snapshot, err := takeRowsSnapshot(t.Context(), n); err == nil {
					w.mu.Lock()
					w.snapshots = append(w.snapshots, snapshot)
					w.mu.Unlock()
				}
			}
		})
	}
	return w
}

// takeRowsSnapshot reads the rows together with the GTIDs that led to them. It fails unless the node is writable.
func takeRowsSnapshot(ctx context.Context, n *lab.Node) (snapshot rowsSnapshot, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	var position string
	err = n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		value := func(query string) (text string) {
			if err == nil {
				err = conn.QueryRowContext(ctx, query).Scan(&text)
			}
			return text
		}
		if value("SELECT @@read_only + 0") != "0" {
			return errors.New("not writable")
		}

		// MySQL cannot name a snapshot's GTIDs. They are known if no commit was under way before or after it was taken.
		const quietGTIDs = "SELECT IF(@@GLOBAL.gtid_owned = '', @@GLOBAL.gtid_executed, UUID())"
		if n.Engine() == lab.MySQL {
			position = value(quietGTIDs)
		}
		snapshot.at = time.Now()
		if _, err := conn.ExecContext(ctx, "START TRANSACTION WITH CONSISTENT SNAPSHOT"); err != nil {
			return err
		}
		if n.Engine() == lab.MariaDB {
			const status = "(SELECT VARIABLE_VALUE FROM information_schema.SESSION_STATUS WHERE VARIABLE_NAME = '%s')"
			file := value(fmt.Sprintf(status, "binlog_snapshot_file"))
			offset := value(fmt.Sprintf(status, "binlog_snapshot_position"))
			position = value(fmt.Sprintf("SELECT BINLOG_GTID_POS('%s', %s)", filepath.Base(file), offset))
		} else if value(quietGTIDs) != position {
			return errors.New("a commit was under way")
		}

		snapshot.digest = value(rowsDigest)
		return err
	})
	if err == nil {
		snapshot.position, err = gtidset.Parse(position)
	}
	return snapshot, err
}

// awaitSnapshot waits until another snapshot has been taken.
func (w *archiveWatcher) awaitSnapshot(t *testing.T) {
	t.Helper()
	now := time.Now()
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, "a snapshot of the primary's rows", func(context.Context) (bool, string) {
		w.mu.Lock()
		defer w.mu.Unlock()
		return slices.ContainsFunc(w.snapshots, func(s rowsSnapshot) bool { return s.at.After(now) }), ""
	}))
}

// awaitRestorable waits until the node's status says that the present moment can be restored.
func (w *archiveWatcher) awaitRestorable(t *testing.T, n *lab.Node) *admin.ArchiveStatus {
	t.Helper()
	now := time.Now()
	status := awaitArchive(t, n, "the present to be restorable", func(s *admin.ArchiveStatus) bool { return !s.From.IsZero() && s.Until.After(now) })
	w.timeline = status.Timeline
	return status
}

func awaitArchive(t *testing.T, n *lab.Node, what string, ok func(*admin.ArchiveStatus) bool) (archive *admin.ArchiveStatus) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 8*time.Minute, what, func(ctx context.Context) (bool, string) {
		status, err := n.Status(ctx)
		archive = status.BinlogArchive
		return archive != nil && ok(archive), fmt.Sprintf("%+v, %+v, %v", archive, status.Backups, err)
	}))
	return archive
}

// restorePoint is a snapshot, with the archived transaction that follows it.
type restorePoint struct {
	rowsSnapshot
	next gtidset.GTID
}

// restorePoints returns the snapshots in the newest timeline's window. It fails if the archive has skipped the state of one.
func (w *archiveWatcher) restorePoints(t *testing.T) (points []restorePoint) {
	t.Helper()
	repo, err := backup.Open(config.Backup{Store: w.store})
	must(t, err)
	timelines, err := repo.Timelines(t.Context())
	must(t, err)
	timeline := timelines[len(timelines)-1]
	window, err := timeline.Window(t.Context(), model.BackupEvidence{})
	must(t, err)
	from := window.From.Time
	if !w.hasHoles {
		must(t, window.Broken)
		from = time.Time{}
	}

	following := map[string]gtidset.GTID{} // by position
	read := func(s backup.Segment) (gtids []gtidset.GTID, _ error) {
		err := timeline.Read(t.Context(), s, func(log io.Reader) error {
			return binlog.Filter(io.Discard, log, func(gtid gtidset.GTID) bool {
				gtids = append(gtids, gtid)
				return false
			})
		})
		return gtids, err
	}
	must(t, backup.Scan(t.Context(), timeline, from, time.Now(), read, func(s backup.Segment, gtids []gtidset.GTID) bool {
		var seen gtidset.Builder
		for _, gtid := range gtids {
			following[s.Before.Union(seen.Set()).Position().String()] = gtid
			seen.Add(gtid)
		}
		return true
	}))

	w.mu.Lock()
	defer w.mu.Unlock()
	var missing []gtidset.Set
	for _, snapshot := range w.snapshots {
		if snapshot.at.Before(window.From.Time) || snapshot.position.Reaches(timeline.Last.After) {
			continue
		}
		if next, found := following[snapshot.position.String()]; found {
			points = append(points, restorePoint{snapshot, next})
		} else if snapshot.at.Before(window.Until.Time) {
			missing = append(missing, snapshot.position)
		}
	}
	t.Logf("%d of the primary's %d states in the window are in the archive", len(points), len(points)+len(missing))
	if len(points) == 0 || len(missing) > 0 {
		t.Fatalf("the archive, which ends at %s, never passes %v", timeline.Last.After, missing)
	}
	return points
}

// restoreRandom restores to one of the snapshots, and compares the rows. If newest is set, it takes one of the last five.
func (w *archiveWatcher) restoreRandom(t *testing.T, n *lab.Node, random *rand.Rand, newest bool) {
	t.Helper()
	points := w.restorePoints(t)
	if newest {
		points = points[max(0, len(points)-5):]
	}
	// The larger of two draws favours late points, which replay more of the cluster's past.
	point := points[max(random.IntN(len(points)), random.IntN(len(points)))]

	if got := queryRestored(t, w.cluster, n, rowsDigest, "--before", point.next.String()); got != point.digest {
		t.Errorf("before %s the cluster had the rows %q, but the restore has %q", point.next, point.digest, got)
	}
}

// queryRestored restores into a new directory with these flags, and returns what a query yields there.
func queryRestored(t *testing.T, c *lab.Cluster, n *lab.Node, query string, flags ...string) string {
	t.Helper()
	dir := filepath.Join(c.Dir, "restored")
	defer func() { must(t, os.RemoveAll(dir)) }()

	output, stop := serveRestored(t, c, n, slices.Concat([]string{"--to", dir}, flags)...)
	defer stop()
	return strings.TrimSpace(runPrinted(t, c, c.Dir, output, "Browse the data:", "client.cnf", `client.cnf -N -e "`+query+`"`))
}
