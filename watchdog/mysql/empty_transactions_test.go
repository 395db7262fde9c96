package mysql

import (
	"slices"
	"testing"
	"time"

	"resilver/watchdog/sys/testtier"
)

func TestInjectEmptyTransactions(t *testing.T) {
	testtier.Integration(t)
	const uuid = "cccccccc-0000-0000-0000-000000000001"
	waitHealthy(t)
	set := uuid + ":1-3:7"
	if lab.replica.supportsGTIDTags() {
		set += ":nightly:2"
	}
	// The source covers them last, so that the other tests find no errant GTIDs.
	for _, n := range []*node{lab.replica, lab.replica, lab.source} {
		if err := n.server.InjectEmptyTransactions(t.Context(), set); err != nil {
			t.Fatal(err)
		}
		obs := n.server.Observe(t.Context())
		if !isGTIDSubset(t, set, obs.Executed) || isGTIDSubset(t, uuid+":4", obs.Executed) {
			t.Errorf("gtid_executed is %s after covering %s", obs.Executed, set)
		}
		if isGTIDSubset(t, uuid+":1", obs.Purged) {
			t.Errorf("the empty transactions are not in the binary log: gtid_purged is %s", obs.Purged)
		}
	}
	if obs := waitHealthy(t); !obs.SuperReadOnly {
		t.Error("the replica is not super_read_only")
	}
	if err := lab.replica.server.InjectEmptyTransactions(t.Context(), uuid); err == nil {
		t.Error("a truncated set was accepted")
	}
}

func TestInjectEmptyTransactionsDoesNotWaitForABackup(t *testing.T) {
	testtier.Integration(t)
	const gtid = "cccccccc-0000-0000-0000-000000000002:1"
	waitHealthy(t)
	backup, err := lab.replica.root.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer backup.Close()
	if _, err := backup.ExecContext(t.Context(), "FLUSH TABLES WITH READ LOCK"); err != nil {
		t.Fatal(err)
	}

	began := time.Now()
	err = lab.replica.server.InjectEmptyTransactions(t.Context(), gtid)
	took := time.Since(began)
	t.Logf("under the lock: %v after %s", err, took)
	if took > emptyTransactionTimeout+time.Second {
		t.Errorf("it waited for %s", took)
	}

	if _, err := backup.ExecContext(t.Context(), "UNLOCK TABLES"); err != nil {
		t.Fatal(err)
	}
	for _, n := range []*node{lab.replica, lab.source} {
		if err := n.server.InjectEmptyTransactions(t.Context(), gtid); err != nil {
			t.Fatal(err)
		}
	}
}

func TestEachGTID(t *testing.T) {
	var got []string
	err := eachGTID("a:1-2:5:tag:3,b:9", func(gtid string) error {
		got = append(got, gtid)
		return nil
	})
	if want := []string{"a:1", "a:2", "a:5", "a:tag:3", "b:9"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
