//go:build proof

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// This file has the faults of the backups, of which each round of `make soak` has one, and the checks of what the status
// then promises.

const (
	soakArchiveInterval = 5 * time.Second
	// listingDelay is the documented time within which a deleted object is noticed, and one round that confirms it.
	listingDelay = 7 * soakArchiveInterval
	// reportDelay is how long a drift takes from its node to the window in the status.
	reportDelay = 3 * soakArchiveInterval
	// cureLimit allows for a backup that has to wait for the rate limit, and a restore test after it.
	cureLimit = 10 * time.Minute

	// soakStockDigest never changes on the primary.
	soakStockDigest = "SELECT SUM(id * n) FROM lab.stock"
)

// backupFault is a fault of the store, or drift on a donor. Any of its functions may be nil.
type backupFault struct {
	name string
	// overlap lasts for the round's other events.
	overlap func(r *soakRound) (lift func())
	// inject runs while the cluster recovers from those, and reveal when it has.
	inject, reveal func(r *soakRound)
	// needsReplicaDonor leaves the fault out of clusters in which the primary is the donor.
	needsReplicaDonor bool
}

var backupFaults = []backupFault{
	{name: "store-unmounted", overlap: unmountStore},
	{name: "backups-deleted", inject: func(r *soakRound) { r.deleteBackups(r.catalog().Backups...) }},
	{name: "oldest-backup-deleted", inject: func(r *soakRound) { r.deleteBackups(r.window().Oldest()) }},
	{name: "segment-deleted", inject: func(r *soakRound) { must(r.t, os.Remove(r.segmentInWindow())) }},
	{name: "segment-damaged", inject: func(r *soakRound) { flipBit(r.t, r.segmentInWindow()) }, reveal: runRestoreTest},
	{name: "backup-damaged", inject: damageBackup, reveal: runRestoreTest},
	{name: "donor-drift-scanned", reveal: driftUntilScanned, needsReplicaDonor: true},
	{name: "donor-drift-stops-replication", reveal: driftUntilReplicationStops, needsReplicaDonor: true},
}

// backupFault deals the faults in turn, so that a cluster sees all of them within eight rounds.
func (c soakCell) backupFault(seed uint64, round int) backupFault {
	deck := slices.DeleteFunc(slices.Clone(backupFaults), func(f backupFault) bool { return f.needsReplicaDonor && c.hasArbiter() })
	random := rand.New(rand.NewPCG(seed, uint64(slices.Index(soakCells, c)<<32+(round-1)/len(deck))))
	return deck[random.Perm(len(deck))[(round-1)%len(deck)]]
}

func (s *soakCluster) createStock() {
	primary, err := s.Primary(s.ctx)
	must(s.t, err)
	must(s.t, primary.ExecSQL(s.ctx, "CREATE TABLE lab.stock (id INT PRIMARY KEY, n INT, touched INT DEFAULT 0)",
		"INSERT INTO lab.stock (id, n) VALUES (1, 10), (2, 20), (3, 30)"))
}

// runUntilExit repeats a command until it has the exit code. It may be refused while another node holds the lease.
func (r *soakRound) runUntilExit(want int, n *lab.Node, args ...string) {
	r.t.Helper()
	must(r.t, lab.Poll(r.ctx, cureLimit, 2*time.Second, "resilver "+strings.Join(args, " ")+" on "+n.Name, func(ctx context.Context) (bool, string) {
		stdout, stderr, code, err := n.RunResilverOutput(ctx, args...)
		return err == nil && code == want, fmt.Sprint(stdout, stderr, err)
	}))
}

// replicas returns the data nodes other than the primary.
func (r *soakRound) replicas() []*lab.Node {
	primary, err := r.Primary(r.ctx)
	must(r.t, err)
	return slices.DeleteFunc(slices.Clone(r.Nodes), func(n *lab.Node) bool { return n == primary })
}

// takeNightlyBackup stands for the schedule, and waits until the archive has caught up with the backup.
func (r *soakRound) takeNightlyBackup() {
	replica := pickOne(r.random, r.replicas())
	r.runUntilExit(0, replica, "backup", "--follow")
	awaitSettled(r.t, replica)
	r.archive.awaitRestorable(r.t, replica)
}

func (r *soakRound) catalog() backup.Catalog {
	repo, err := backup.Open(config.Backup{Store: r.archive.store})
	must(r.t, err)
	catalog, err := repo.Catalog(r.ctx, "")
	must(r.t, err)
	return catalog
}

// window returns the last window that the store has. The round's other events may have left the newest timeline without one.
func (r *soakRound) window() (last backup.Window) {
	must(r.t, lab.Poll(r.ctx, cureLimit, time.Second, "a window to damage", func(context.Context) (bool, string) {
		for _, w := range backup.Judge(r.catalog(), model.BackupEvidence{}).Windows {
			if w.Oldest() != nil {
				last = w
			}
		}
		return last.Oldest() != nil, ""
	}))
	return last
}

func unmountStore(r *soakRound) func() {
	store := r.archive.store
	must(r.t, os.Rename(store, store+".unmounted"))
	return func() { must(r.t, os.Rename(store+".unmounted", store)) }
}

func (r *soakRound) deleteBackups(backups ...*backup.Backup) {
	for _, b := range backups {
		must(r.t, os.RemoveAll(b.Location()))
	}
}

// segmentInWindow returns the path of the transactions of a segment in the window that has some.
func (r *soakRound) segmentInWindow() string {
	w := r.window()
	var paths []string
	pathOf := func(s backup.Segment) (string, error) {
		return filepath.Join(w.Timeline.Location(), s.Archive.Name), nil
	}
	must(r.t, backup.Scan(r.ctx, w.Timeline, w.Oldest().Taken.Time, time.Now(), pathOf, func(_ backup.Segment, path string) bool {
		paths = append(paths, path)
		return true
	}))
	return pickOne(r.random, paths)
}

func damageBackup(r *soakRound) {
	b := pickOne(r.random, r.window().Bases)
	flipBit(r.t, filepath.Join(b.Location(), b.Archive.Name))
}

// runRestoreTest stands for the weekly test, which must find the damage.
func runRestoreTest(r *soakRound) {
	r.runUntilExit(1, pickOne(r.random, r.replicas()), "backup", "test", "--follow")
}

// backUpDrift changes a replica without logging that, and has the other one take a backup from it.
func (r *soakRound) backUpDrift(statement string) (donor *lab.Node) {
	replicas := r.replicas()
	r.random.Shuffle(len(replicas), func(i, j int) { replicas[i], replicas[j] = replicas[j], replicas[i] })
	must(r.t, replicas[0].ExecUnlogged(r.ctx, statement))
	r.runUntilExit(0, replicas[1], "backup", "--from", replicas[0].Name, "--follow")
	return replicas[0]
}

// driftUntilScanned uses a new row in each round, because a row that differs again is left to an operator.
func driftUntilScanned(r *soakRound) {
	primary, err := r.Primary(r.ctx)
	must(r.t, err)
	id := 100 + r.number
	must(r.t, primary.ExecSQL(r.ctx, fmt.Sprintf("INSERT INTO lab.stock (id, n) VALUES (%d, 0)", id)))
	r.awaitReplicas(primary)

	donor := r.backUpDrift(fmt.Sprintf("UPDATE lab.stock SET n = 666 WHERE id = %d", id))
	r.runUntilExit(0, donor, "scan", "lab.stock") // stands for the weekly scan
}

func (r *soakRound) awaitReplicas(primary *lab.Node) {
	executed, err := primary.ExecutedGTIDs(r.ctx)
	must(r.t, err)
	for _, n := range r.replicas() {
		must(r.t, n.WaitExecuted(r.ctx, executed, time.Minute))
	}
}

func driftUntilReplicationStops(r *soakRound) {
	donor := r.backUpDrift("DELETE FROM lab.stock WHERE id = 2")
	primary, err := r.Primary(r.ctx)
	must(r.t, err)
	must(r.t, primary.ExecSQL(r.ctx, "UPDATE lab.stock SET touched = touched + 1 WHERE id = 2"))
	r.brokenAt[donor] = time.Now()
}

// awaitBackupsHealed reveals the round's fault of the backups, and waits until the whole cluster is healthy. injected is
// when the store was changed.
func (r *soakRound) awaitBackupsHealed(injected time.Time) (primary *lab.Node) {
	noticed := injected.Add(listingDelay)
	if r.backupFault.reveal != nil {
		r.logStep("revealing " + r.backupFault.name)
		r.backupFault.reveal(r)
		noticed = time.Now().Add(reportDelay)
	}
	r.pause(time.Until(noticed))
	return r.awaitRecovery(cureLimit, func(*admin.Status) {})
}

// verifyWindow restores to both ends of the window that the status promises.
func (r *soakRound) verifyWindow(primary *lab.Node, promised *admin.ArchiveStatus) {
	commits := r.clients.Commits()
	stock, err := primary.QueryValue(r.ctx, soakStockDigest)
	must(r.t, err)

	from := promised.From.Add(time.Second - 1).Truncate(time.Second)
	if from.Before(r.hasTables) { // the cluster's first backup
		from = r.hasTables
	}
	for _, end := range []time.Time{from, promised.Until.Truncate(time.Second)} {
		restored := strings.SplitN(queryRestored(r.t, r.Cluster, primary, soakStockDigest+"; "+wholeTransfers+"; SELECT id FROM lab.writes",
			"--time", end.Format(time.RFC3339)), "\n", 3)
		rows, err := ledger.ParseRows(restored[2])
		must(r.t, err)
		if restored[0] != stock || restored[1] != "1" {
			r.t.Errorf("restored to %s: lab.stock is %s instead of %s, and whole transfers is %s", end, restored[0], stock, restored[1])
		}

		// MariaDB's commit times are known only to the second.
		for _, c := range commits {
			if _, has := rows[c.ID]; has && c.Sent.After(end.Add(time.Second)) || !has && c.Acknowledged.Before(end.Add(-2*time.Second)) {
				r.t.Fatalf("restored to %s: has row is %t for %+v", end, has, c)
			}
		}
		r.counts.add("point-in-time restores")
	}
}

const wholeTransfers = "SELECT SUM(balance) = 0 AND SUM(debits) = (SELECT COUNT(*) FROM lab.writes WHERE body = 'transfer') FROM lab.accounts"
