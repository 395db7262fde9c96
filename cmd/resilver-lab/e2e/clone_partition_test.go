//go:build proof

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// slowClone is a manual rebuild of db2 from db3 under writes, which an operator follows.
type slowClone struct {
	*testing.T
	cluster                   *lab.Cluster
	primary, recipient, donor *lab.Node
	stopLoad                  func()
	followed                  chan followResult
}

type followResult struct {
	output string
	code   int
}

// startSlowClone runs a command that clones dataMB in about 25 s.
func startSlowClone(t *testing.T, engine, command string, dataMB int, leaseTTL string) *slowClone {
	t.Helper()
	c := upWith(t, lab.Options{Engine: engine, NetworkNamespaces: true, DataMB: dataMB, SidecarConfig: map[string]string{
		"lease.ttl": leaseTTL, "donor.max_rate": fmt.Sprintf("%dMiB", dataMB/20), "donor.primary": "never",
	}})
	s := &slowClone{T: t, cluster: c, primary: c.Node(1), recipient: c.Node(2), donor: c.Node(3), followed: make(chan followResult, 1)}
	s.stopLoad = startLoad(t, c)

	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		stdout, stderr, code, err := s.recipient.RunResilverOutput(ctx, command, "--follow")
		s.followed <- followResult{output: fmt.Sprint(stdout, stderr, err), code: code}
	}()
	return s
}

// awaitCopied waits until the clone has received that many megabytes.
func (s *slowClone) awaitCopied(mb int64) {
	s.Helper()
	must(s.T, lab.WaitFor(s.Context(), 3*time.Minute, fmt.Sprintf("%d MB to be cloned", mb), func(ctx context.Context) (bool, string) {
		self, err := s.recipient.OwnStatus(ctx)
		if err != nil {
			return false, err.Error()
		}
		return self.Rebuild != nil && self.Rebuild.Bytes > mb<<20, fmt.Sprintf("%+v", self.Rebuild)
	}))
}

// awaitStatus waits until `resilver status` on the recipient contains text.
func (s *slowClone) awaitStatus(text string) {
	s.Helper()
	must(s.T, lab.WaitFor(s.Context(), time.Minute, "status to say "+text, func(ctx context.Context) (bool, string) {
		stdout, _, _, err := s.recipient.RunResilverOutput(ctx, "status")
		return strings.Contains(stdout, text), fmt.Sprint(stdout, err)
	}))
}

// awaitHealed waits for `rebuild --follow` to succeed, and returns the recipient's rebuilds, newest first.
func (s *slowClone) awaitHealed() []model.Record {
	s.Helper()
	result := <-s.followed
	s.Logf("resilver rebuild --follow:\n%s", result.output)
	if result.code != 0 {
		s.Fatalf("it exited with status %d", result.code)
	}

	all := awaitHealedUnattended(s.T, s.recipient, 0)
	s.stopLoad()
	requireEqualData(s.T, s.cluster)
	requireNoOverlappingRebuilds(s.T, s.recipient)
	return all
}

// awaitHealedAtSecondAttempt checks that the first attempt ended for reason, and was blamed on nobody.
func (s *slowClone) awaitHealedAtSecondAttempt(reason string) {
	s.Helper()
	all := s.awaitHealed()
	if len(all) != 2 {
		s.Fatalf("%d rebuilds, want 2", len(all))
	}
	if first := all[1]; !first.NotAttempted || first.DonorFault != "" || !strings.Contains(first.Error, reason) {
		s.Errorf("the first attempt: charged %t, donor fault %q, error %q; want it uncharged with %q",
			!first.NotAttempted, first.DonorFault, first.Error, reason)
	}
}

// With the default lease, a clone survives a minute's isolation of either end and copies almost nothing twice.
func TestCloneSurvivesPartition(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		s := startSlowClone(t, engine, "rebuild", 200, "2m")
		for i, isolated := range []*lab.Node{s.recipient, s.donor} {
			s.awaitCopied(int64(50 + 70*i))
			must(t, s.cluster.Isolate(t.Context(), isolated))
			restoreAt := time.Now().Add(time.Minute)
			s.awaitStatus("the clone continues if")
			time.Sleep(time.Until(restoreAt))
			must(t, s.cluster.RestoreNetwork(t.Context()))
		}

		all := s.awaitHealed()
		requireHealedByFirstClone(t, s.cluster, all)
		metrics, err := scrape(t.Context(), s.donor)
		must(t, err)
		ratio := metrics["resilver_donated_bytes_total"] / float64(all[0].Bytes)
		t.Logf("the donor sent %.3f times the clone's %d bytes", ratio, all[0].Bytes)
		if ratio < 0.99 || ratio > 1.1 {
			t.Error("want at most a tenth of the data sent twice")
		}
	})
}

func TestDrillSurvivesPartition(t *testing.T) {
	t.Parallel()
	s := startSlowClone(t, lab.MariaDB, "drill", 60, "2m")
	s.awaitCopied(10)
	must(t, s.cluster.Isolate(t.Context(), s.recipient))
	time.Sleep(75 * time.Second) // longer than slave_net_timeout
	must(t, s.cluster.RestoreNetwork(t.Context()))

	if result := <-s.followed; result.code != 0 || strings.Contains(result.output, "interrupted") {
		t.Errorf("drill --follow exited with status %d:\n%s", result.code, result.output)
	}
}

func TestManualCloneStartsAgainAfterLostLease(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		s := startSlowClone(t, engine, "rebuild", 60, "10s")
		s.awaitCopied(10)
		must(t, s.cluster.Isolate(t.Context(), s.recipient))
		time.Sleep(20 * time.Second)
		must(t, s.cluster.RestoreNetwork(t.Context()))

		s.awaitHealedAtSecondAttempt("network partition")
	})
}

func TestInterruptedCloneCanBeCancelled(t *testing.T) {
	t.Parallel()
	s := startSlowClone(t, lab.MariaDB, "rebuild", 60, "10s")
	s.awaitCopied(10)
	must(t, s.cluster.Isolate(t.Context(), s.donor))
	s.awaitStatus("will start again")
	must(t, s.recipient.RunResilver(t.Context(), "cancel"))
	must(t, s.cluster.RestoreNetwork(t.Context()))

	if result := <-s.followed; result.code == 0 || !strings.Contains(result.output, "db3 became unreachable") {
		t.Errorf("rebuild --follow exited with status %d:\n%s", result.code, result.output)
	}
	awaitMembership(t, s.cluster)
	time.Sleep(20 * time.Second) // longer than the interval between retries
	if all, err := s.recipient.RebuildHistory(t.Context()); err != nil || len(all) != 1 {
		t.Errorf("the history has %d entries, want only the cancelled clone: %v", len(all), err)
	}
}

func TestBackupStalledWithLockIsEnded(t *testing.T) {
	t.Parallel()
	s := startSlowClone(t, lab.MariaDB, "rebuild", 60, "2m")
	s.awaitCopied(10)
	// mariadb-backup copies a table that was created during the backup while it blocks DDL.
	must(t, s.primary.ExecSQL(t.Context(), "CREATE TABLE lab.late (PRIMARY KEY (id)) SELECT * FROM lab.bulk LIMIT 25000"))

	awaitDDL := func(blocked bool, within time.Duration) {
		t.Helper()
		must(t, lab.WaitFor(t.Context(), within, fmt.Sprint("DDL to be blocked: ", blocked), func(ctx context.Context) (bool, string) {
			err := s.donor.ExecSQL(ctx, "SET STATEMENT lock_wait_timeout = 0, sql_log_bin = 0 FOR DROP TABLE IF EXISTS lab.absent")
			return (err != nil) == blocked, fmt.Sprint(err)
		}))
	}
	awaitDDL(true, 2*time.Minute)
	must(t, s.cluster.Partition(t.Context(), s.recipient, s.donor))
	awaitDDL(false, 20*time.Second)
	must(t, s.cluster.RestoreNetwork(t.Context()))

	s.awaitHealedAtSecondAttempt("stalled while blocking DDL")
}

func TestRedoOverrunInPartitionEndsBackupEarly(t *testing.T) {
	t.Parallel()
	s := startSlowClone(t, lab.MariaDB, "rebuild", 100, "2m")
	s.awaitCopied(10)
	must(t, s.cluster.Partition(t.Context(), s.recipient, s.donor))
	s.awaitStatus("the clone continues if")

	must(t, s.primary.ExecSQL(t.Context(), "UPDATE lab.bulk SET body = REVERSE(body)")) // more than the redo log holds
	written, err := s.primary.ExecutedGTIDs(t.Context())
	must(t, err)
	must(t, s.donor.WaitExecuted(t.Context(), written, time.Minute))
	must(t, lab.WaitFor(t.Context(), 30*time.Second, "the donor to end the backup", func(ctx context.Context) (bool, string) {
		err := s.donor.ExecSQL(ctx, "SET STATEMENT lock_wait_timeout = 0 FOR BACKUP STAGE START", "BACKUP STAGE END")
		return err == nil, fmt.Sprint(err)
	}))
	must(t, s.cluster.RestoreNetwork(t.Context()))

	s.awaitHealedAtSecondAttempt("redo log was overwritten")
}
