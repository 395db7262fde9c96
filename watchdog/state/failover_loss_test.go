package state

import (
	"strings"
	"testing"
	"time"
)

func TestCountBeyond(t *testing.T) {
	for name, c := range map[string]struct {
		set, other string
		want       int64
	}{
		"empty":                      {"", "a:1-5", 0},
		"MySQL, equal":               {"a:1-5", "A:1-5,b:1-9", 0},
		"MySQL, gaps and tags":       {"a:1-10:t:1-3,\nb:4", "a:1-4:7-8:t:1", 7},
		"MariaDB, behind":            {"0-1-90", "0-1-100", 0},
		"MariaDB, ahead":             {"0-1-4549", "0-1-4299", 250},
		"MariaDB, two domains":       {"0-1-12,1-1-3", "0-1-10", 5},
		"MariaDB, primary once more": {"0-1-105,0-2-100", "0-1-50,0-2-100", 5},
		"MariaDB, errant elsewhere":  {"0-1-105", "0-1-100,0-2-101", 5},
	} {
		if got := CountBeyond(c.set, c.other); got != c.want {
			t.Errorf("%s: counted %d, want %d", name, got, c.want)
		}
	}
}

// TestLossAfterTheFormerPrimaryReturns tries to get "no data was lost" without evidence for it.
func TestLossAfterTheFormerPrimaryReturns(t *testing.T) {
	for name, c := range map[string]struct {
		failover    Failover
		executed    string
		unsafeCrash bool
		want        DataLoss
		says        string
	}{
		"all replicated":        {executed: "0-1-100", want: LossNone, says: "no data was lost"},
		"250 left behind":       {executed: "0-1-350", want: LossConfirmed, says: "DATA LOSS: 250 transactions"},
		"unsafe crash":          {executed: "0-1-100", unsafeCrash: true, want: LossPossible, says: "in its crash"},
		"unsafe crash, one":     {executed: "0-1-101", unsafeCrash: true, want: LossConfirmed, says: "at least 1 transaction "},
		"truncated binary log":  {executed: "0-1-90", want: LossPossible},
		"empty datadir":         {executed: "", want: LossPossible},
		"restored from db2":     {executed: "0-1-100,0-2-140", want: LossPossible},
		"restarted and behind":  {failover: Failover{Cause: PrimaryBehind}, executed: "0-1-100", want: LossPossible},
		"fewer than were known": {failover: Failover{Missing: Missing{Transactions: 7}}, executed: "0-1-100", want: LossConfirmed, says: "at least 7"},
		"semi-sync":             {failover: Failover{Lossless: true}, executed: "0-1-103", want: LossNone, says: "3 transactions"},
	} {
		f := &c.failover
		f.PromotedGTIDs = "0-1-100"
		s := RoleChange{FromServer: "server-id:1", Failover: f}
		if missing, ok := s.CountMissing(Observation{ServerUUID: s.FromServer, Executed: c.executed}, !c.unsafeCrash); ok {
			f.Missing = missing
		}

		if f.DataLoss() != c.want || f.NeedsAck() != (c.want != LossNone) || !strings.Contains(f.DataLossMessage("db1"), c.says) {
			t.Errorf("%s: data loss is %q, want %q: %s", name, f.DataLoss(), c.want, f.DataLossMessage("db1"))
		}
	}
}

func TestNoCountWithoutEvidence(t *testing.T) {
	for name, s := range map[string]RoleChange{
		"recorded by an older release": {FromServer: "a", Failover: &Failover{}},
		"another server":               {FromServer: "b", Failover: &Failover{PromotedGTIDs: "a:1-5"}},
	} {
		if missing, ok := s.CountMissing(Observation{ServerUUID: "a", Executed: "a:1-5"}, true); ok {
			t.Errorf("%s: counted %+v", name, missing)
		}
	}
}

func TestFormerPrimaryCorrectsALosslessVerdict(t *testing.T) {
	failed := time.Now()
	tail := Missing{Transactions: 3, Exact: true}
	for name, c := range map[string]struct {
		evidence TailEvidence
		missing  Missing
		want     DataLoss
	}{
		"commits only waited":        {TailEvidence{}, tail, LossNone},
		"killed":                     {TailEvidence{SkippedAcks: true}, tail, LossConfirmed},
		"killed, but replicated":     {TailEvidence{SkippedAcks: true}, Missing{Exact: true}, LossNone},
		"killed, and log truncated":  {TailEvidence{SkippedAcks: true}, Missing{}, LossPossible},
		"shut down in the partition": {TailEvidence{UnprotectedAt: failed.Add(time.Second)}, tail, LossConfirmed},
		"unprotected long before":    {TailEvidence{UnprotectedAt: failed.Add(-time.Hour)}, tail, LossNone},
	} {
		f := &Failover{Lossless: true, ManagedSemiSync: true, LastAliveAt: StampOf(failed), Missing: c.missing}
		f.Missing.SemiSyncSkipped = c.evidence.Refutes(f, c.missing)

		if f.DataLoss() != c.want || f.LeftOnlyUnacknowledged() != (c.want == LossNone) {
			t.Errorf("%s: data loss is %q, want %q: %s", name, f.DataLoss(), c.want, f.DataLossMessage("db1"))
		}
	}
}
