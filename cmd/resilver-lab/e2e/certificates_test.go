//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/gossip/peer"
	"resilver/watchdog/notify"
)

// TestCertificatesExpire follows a cluster from the first warning, through the expiry and a reboot of the primary, to
// the renewal.
func TestCertificatesExpire(t *testing.T) {
	t.Parallel()
	t.Run("mariadb-arbiter", func(t *testing.T) { certificatesExpire(t, lab.MariaDB, true) })
	t.Run("mysql", func(t *testing.T) { certificatesExpire(t, lab.MySQL, false) })
}

func certificatesExpire(t *testing.T, engine string, arbiter bool) {
	t.Parallel()
	r := incident{clients: 1, loopback: true, arbiter: arbiter}.start(t, engine)
	hook := startWebhookReceiver(r, r.db2)
	members := r.Members()
	last := members[len(members)-1]

	// Every node warns of another's certificate, and a node with a warning can still be promoted.
	r.issueCertificates(20*24*time.Hour, last)
	for _, n := range members {
		r.statusSays(n, "DEGRADED", "the certificate of "+last.Name+" expires in 19 days", "resilver setup --cluster lab --renew")
		if _, out := runResilver(t, n, "doctor"); !strings.Contains(out, "WARN  certificates: the certificate of "+last.Name) {
			t.Errorf("doctor on %s does not warn:\n%s", n.Name, out)
		}
	}
	hook.await(notify.KindCertificateExpiring, 1)
	r.issueCertificates(20*24*time.Hour, members...)
	r.statusSays(r.db1, "db1, db2", "would be promoted without data loss")

	// The primary gives up its lease before the expiry, and stays writable.
	r.issueCertificates(30*time.Second, members...)
	r.statusSays(r.db2, "automatic failover is off")
	hook.await(notify.KindCertificateExpired, 1)
	r.began = time.Now()
	r.awaitCommits(false)

	must(t, r.db1.KillAll())
	r.startStoppedPrograms()
	r.statusSays(r.db1, "NO WRITES", "have expired", "resilver setup --cluster lab --renew", "resilver open --no-majority")
	r.statusSays(last, "NO WRITES", "have expired", "resilver setup --cluster lab --renew")
	if code, out := runResilver(t, r.db1, "doctor"); code != 1 || !strings.Contains(out, "FAIL  certificates: the certificate of db1 expired") {
		t.Errorf("doctor: exit code %d:\n%s", code, out)
	}
	if code, out := runResilver(t, r.db1, "open"); code != 3 || isWritable(r.ctx, r.db1) {
		t.Fatalf("open without quorum: exit code %d: %s", code, out)
	}

	r.began = time.Now()
	if out := r.command(r.db1, "open", "--no-majority"); !strings.Contains(out, "split brain") {
		t.Errorf("open --no-majority does not warn: %s", out)
	}
	r.awaitCommits(false)
	r.statusSays(r.db1, "have expired", "split brain")

	// New files are enough: no sidecar is restarted.
	r.issueCertificates(365*24*time.Hour, members...)
	r.awaitHealthyCluster()
	r.awaitLease(r.db1)
	r.awaitProtected()
	for _, n := range members {
		r.statusSays(n, "HEALTHY")
	}
	hook.await(notify.KindCertificateExpired, 2)

	r.clients.Stop()
	r.checkRows(r.db1, outcome{})
	requireEqualData(t, r.Cluster)
}

// TestFormerPrimaryWithExpiredCertificate returns after a failover, of which Raft cannot tell it. It must not be made
// writable beside the new primary.
func TestFormerPrimaryWithExpiredCertificate(t *testing.T) {
	t.Parallel()
	r := incident{clients: 1, loopback: true}.start(t, lab.MariaDB)

	r.began = time.Now()
	must(t, r.db1.KillAll())
	primary := r.awaitCommits(true)
	r.issueCertificates(time.Second, r.db1)
	r.pause(2 * time.Second)

	// Gossip is all that db1 can go by, and must show the promotion even after a restart of that sidecar.
	must(t, primary.StopSidecar(r.ctx))
	r.startStoppedPrograms()
	for _, n := range r.Members() {
		r.statusSays(n, "the certificate of db1 has expired")
	}
	must(t, lab.WaitFor(r.ctx, time.Minute, "db1 to see both servers", func(ctx context.Context) (bool, string) {
		status, err := r.db1.Status(ctx)
		_, queryErr := r.db1.QueryValue(ctx, "SELECT 1")
		return err == nil && queryErr == nil && len(status.Nodes) == 3, fmt.Sprint(err, queryErr)
	}))
	r.pause(5 * time.Second)

	code, out := runResilver(t, r.db1, "open", "--no-majority")
	if code != 3 || isWritable(r.ctx, r.db1) {
		t.Fatalf("open --no-majority beside %s: exit code %d: %s", primary.Name, code, out)
	}
	t.Log(out)

	r.issueCertificates(365*24*time.Hour, r.db1)
	primary = r.restoreCluster()
	r.clients.Stop()
	r.checkRows(primary, outcome{})
}

// issueCertificates replaces the certificate files of the given nodes.
func (r *incidentRun) issueCertificates(validity time.Duration, nodes ...*lab.Node) {
	r.t.Helper()
	dir := filepath.Join(r.Dir, "certs")
	for _, n := range nodes {
		issue := peer.Issue
		if n.IsArbiter() {
			issue = peer.IssueArbiter
		}

		cert, key := filepath.Join(dir, n.Name+".crt"), filepath.Join(dir, n.Name+".key")
		must(r.t, errors.Join(os.Remove(cert), os.Remove(key)))
		must(r.t, issue(dir, dir, "lab", n.Name, []string{n.Address}, validity))
	}
}
