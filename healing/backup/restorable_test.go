package backup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// judge returns what the store alone says about the cluster.
func (h *testTimeline) judge() Restorable {
	h.t.Helper()
	catalog, err := h.repo.Catalog(h.t.Context(), h.ClusterID)
	must(h.t, err)
	return Judge(catalog, model.BackupEvidence{})
}

// requireWindow checks the backup with which the window begins; "" stands for no window.
func (h *testTimeline) requireWindow(oldest string) {
	h.t.Helper()
	got := ""
	if b := h.judge().Windows[0].Oldest(); b != nil {
		got = b.ID
	}
	if got != oldest {
		h.t.Fatalf("the window begins with %q, want %q", got, oldest)
	}
}

// drift writes into the store that the donor of all backups differed between two seconds.
func (h *testTimeline) drift(since, until float64, tables ...string) {
	h.t.Helper()
	backups, err := h.repo.List(h.t.Context())
	must(h.t, err)
	drift := model.Drift{Since: state.StampOf(at(since)), Until: state.StampOf(at(until)), Tables: tables}
	must(h.t, RecordDrift(h.t.Context(), backups, model.BackupEvidence{ClusterID: h.ClusterID, Drifts: map[string][]model.Drift{"": {drift}}}))
}

func (h *testTimeline) newTest() *Test {
	return &Test{Repository: h.repo, ID: "t1", Evidence: model.BackupEvidence{ClusterID: h.ClusterID}}
}

func (h *testTimeline) archivePath(id string) string {
	return filepath.Join(h.repo.String(), id, archiveName)
}

// toggleBit damages a file, or repairs it if called again.
func toggleBit(t *testing.T, path string) {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	data[len(data)/2] ^= 1
	must(t, os.WriteFile(path, data, 0o600))
}

func TestRestorePrefersABackupWithoutDrift(t *testing.T) {
	onBothEngines(t, func(t *testing.T, mariaDB bool) {
		h := standardTimeline(t, newStore(t), mariaDB)
		h.drift(20, 70, "shop.orders")
		h.requireWindow("b1")
		if rec := h.requireRestores(RecoveryRequest{}, "b1", 13); len(rec.Warnings) != 1 || !strings.Contains(rec.Warnings[0], "b2 is newer") {
			t.Errorf("warnings: %q", rec.Warnings)
		}
		r := h.judge()
		if best, _ := r.Best(); best.ID != "b1" || !strings.Contains(r.PassedOver(best), "shop.orders") {
			t.Errorf("the best is %s: %s", best.ID, r.PassedOver(best))
		}

		// Doubtful rows are better than a restore that fails.
		must(t, os.Remove(h.dataPath(5)))
		h.requireWindow("")
		if rec := h.requireRestores(RecoveryRequest{}, "b2", 13); !strings.Contains(rec.Backup.Faults.String(), "shop.orders") {
			t.Errorf("b2: %s", rec.Backup.Faults)
		}
	})
}

func TestDriftIsMatchedByTheDonorsClock(t *testing.T) {
	for _, offset := range []state.ClockOffset{-3600, 0, 3600} {
		drift := model.Drift{Since: state.StampOf(offset.Convert(at(20))), Until: state.StampOf(offset.Convert(at(70)))}
		evidence := model.BackupEvidence{Drifts: map[string][]model.Drift{"db3": {drift}}}

		for second, want := range map[float64]bool{10: false, 50: true, 80: false} {
			b := &Backup{Manifest: Manifest{Donor: "db3", Taken: state.StampOf(at(second)), DonorClock: offset}}
			if got := b.faults(evidence).Has(model.FaultDrift); got != want {
				t.Errorf("taken at second %v, from a donor %d s ahead: drift is %t", second, offset, got)
			}
		}
	}
}

func TestFindingsOfAnEncryptedBackupNameNoTable(t *testing.T) {
	identity, err := age.GenerateHybridIdentity()
	must(t, err)
	cfg := config.Backup{Store: t.TempDir(), Age: config.Age{Recipients: []string{identity.Recipient().String()}}}
	h := standardTimeline(t, open(t, cfg), false)
	h.drift(0, 70, "shop.orders")

	stored, err := filepath.Glob(cfg.Store + "/*/finding-*")
	must(t, err)
	for _, path := range stored {
		if text, err := os.ReadFile(path); err != nil || strings.Contains(string(text), "orders") {
			t.Errorf("%s: %s, %v", path, text, err)
		}
	}
	if faults := h.judge().Backups[0].Faults; len(stored) != 2 || !faults.Has(model.FaultDrift) || strings.Contains(faults.String(), "orders") {
		t.Errorf("without the identity: %v, %s", stored, faults)
	}

	cfg.Age.IdentityFile = filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(cfg.Age.IdentityFile, []byte(identity.String()), 0o600))
	b, err := Find(t.Context(), cfg, "b1")
	must(t, err)
	if faults := b.Judge(model.BackupEvidence{}).Faults; !strings.Contains(faults.String(), "shop.orders") {
		t.Errorf("with the identity: %s", faults)
	}
}

func TestBackupIsRestorableOnTheSeriesThatCanUpgradeIt(t *testing.T) {
	for _, c := range []struct {
		flavor, version string
		cluster         []int
		wantFault       string
	}{
		{"mariadb", "10.11.18-MariaDB", []int{1011, 1108}, ""},
		{"mariadb", "10.11.18-MariaDB", []int{1108}, ""},
		{"mariadb", "10.6.21-MariaDB", []int{1108}, ""},
		{"mariadb", "11.8.9-MariaDB", []int{1011}, "11.8, but the cluster runs 10.11"},
		{"mysql", "8.0.43", []int{804}, ""},
		{"mysql", "8.4.6", []int{907}, ""},
		{"mysql", "8.0.43", []int{907}, "8.0, but the cluster runs 9.7"},
	} {
		b := &Backup{Manifest: Manifest{ClusterID: "c1", Flavor: c.flavor, ServerVersion: c.version}}
		j := b.Judge(model.BackupEvidence{ClusterID: "c1", Series: c.cluster})
		if j.IsUsable() != (c.wantFault == "") || !strings.Contains(j.Faults.String(), c.wantFault) {
			t.Errorf("%s on %v: the faults are %q, want %q", c.version, c.cluster, j.Faults, c.wantFault)
		}
	}
}

func TestRestoreToTheEndUsesABackupThatHasMore(t *testing.T) {
	onBothEngines(t, func(t *testing.T, mariaDB bool) {
		h := standardTimeline(t, newStore(t), mariaDB)
		h.backup("idle", 85)
		h.requireRestores(RecoveryRequest{}, "b2", 13)

		h.commit(90)
		h.backup("b3", 95)
		rec := h.requireRestores(RecoveryRequest{}, "b3", 14)
		summary, err := rec.Summary(t.Context(), model.RestoreTarget{})
		must(t, err)
		if again, err := h.repo.PlanAgain(t.Context(), "b3", *summary); err != nil || again.Backup.ID != "b3" || !strings.Contains(summary.Warning, "restored instead") {
			t.Errorf("%+v, %v", summary, err)
		}

		h.drift(90, 99)
		for _, req := range []RecoveryRequest{{}, {Backup: "b2"}} {
			if rec := h.requireRestores(req, "b2", 13); len(rec.Warnings) != 1 || !strings.Contains(rec.Warnings[0], "backup b3") {
				t.Errorf("%+v: %q", req, rec.Warnings)
			}
		}
	})
}

func TestReadingBackFindsAllDamageAndWithdrawsIt(t *testing.T) {
	h := standardTimeline(t, newStore(t), false)
	readBack := func() error {
		_, err := h.newTest().ReadBack(t.Context(), "", time.Hour, nil)
		return err
	}
	must(t, readBack())

	toggleBit(t, h.dataPath(5))
	toggleBit(t, h.archivePath("b2"))
	if err := readBack(); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "and 1 more") {
		t.Fatalf("got %v", err)
	}
	h.requireWindow("")
	must(t, readBack()) // known damage is no news

	toggleBit(t, h.archivePath("b2"))
	must(t, readBack())
	h.requireWindow("b2")

	// Even before the next test, a restore tries a segment that was put back.
	toggleBit(t, h.dataPath(5))
	if rec := h.requireRestores(RecoveryRequest{Backup: "b1"}, "b1", 13); len(rec.Warnings) != 1 {
		t.Errorf("warnings: %q", rec.Warnings)
	}
	must(t, readBack())
	h.requireWindow("b1")
}

func TestRestoreThatFindsDamageSparesTheNext(t *testing.T) {
	h := standardTimeline(t, newStore(t), false)
	toggleBit(t, h.archivePath("b2"))
	b := h.judge().Backups[0].Backup
	_, err := b.Unpack(t.Context(), t.TempDir(), nil)
	must(t, RecordDamage(t.Context(), b, err))
	h.requireRestores(RecoveryRequest{}, "b1", 13)

	toggleBit(t, h.dataPath(5))
	rec, _, err := h.restore(RecoveryRequest{})
	must(t, RecordDamage(t.Context(), rec.Backup.Backup, err))
	h.requireWindow("")
	if b1 := h.judge().Backups[1]; !b1.IsGood() {
		t.Errorf("the segment's damage counts against b1: %s", b1.Faults)
	}
}

func TestDamagedFindingStillCountsAgainstItsSegment(t *testing.T) {
	h := standardTimeline(t, newStore(t), false)
	must(t, h.condemn(t.Context(), 5, model.FaultDamaged, "a restore found it damaged", ""))
	stored, err := filepath.Glob(h.Location() + "/finding-*")
	must(t, err)
	must(t, os.WriteFile(stored[0], nil, 0o600))
	h.requireWindow("b2")
}

func TestReadingBackContinuesWhereItStopped(t *testing.T) {
	h := standardTimeline(t, newStore(t), false)
	toggleBit(t, h.dataPath(8))
	next, tests := "", 0
	for err := error(nil); err == nil; tests++ {
		if next, err = h.newTest().ReadBack(t.Context(), next, 0, nil); tests > 20 {
			t.Fatal("the damage is never found")
		}
	}
	if tests != 10 { // two backups and eight segments
		t.Errorf("the damage was found by test %d", tests)
	}
}

// plan returns the recovery of a restore that a test has planned.
func (h *testTimeline) plan(summary model.BackupSummary) *Recovery {
	rec, err := h.repo.PlanAgain(h.t.Context(), summary.ID, *summary.Replay)
	must(h.t, err)
	return rec
}

func TestRejectedTransactionCountsAgainstItsSegmentUnlessAnotherBackupTakesIt(t *testing.T) {
	for name, c := range map[string]struct {
		newest, oldest int // the segment that each restore rejects
		window, best   string
	}{
		"the newest backup is wrong":      {newest: 7, window: "b1", best: "b1"},
		"the oldest backup is wrong":      {oldest: 7, window: "b2", best: "b2"},
		"only the oldest needs a segment": {oldest: 5, window: "b2", best: "b2"},
		"no backup takes the transaction": {newest: 7, oldest: 7, best: "b2"},
	} {
		t.Run(name, func(t *testing.T) {
			h := standardTimeline(t, newStore(t), false)
			test := h.newTest()
			restore := func(summary model.BackupSummary, want string, rejected int) {
				if summary.ID != want {
					t.Fatalf("the test restores %s instead of %s", summary.ID, want)
				} else if rejected == 0 {
					must(t, test.Passed(t.Context(), h.plan(summary)))
				} else {
					must(t, test.Failed(t.Context(), h.plan(summary), rejected, errors.New("error 1032")))
				}
			}
			newest, err := test.Newest(t.Context())
			must(t, err)
			restore(newest, "b2", c.newest)
			oldest, _, err := test.Oldest(t.Context())
			must(t, err)
			restore(oldest, "b1", c.oldest)
			must(t, test.Close(t.Context()))

			_, err = h.newTest().ReadBack(t.Context(), "", time.Hour, nil) // a right checksum refutes none of this
			must(t, err)
			h.requireWindow(c.window)
			h.requireRestores(RecoveryRequest{}, c.best, 13)
		})
	}
}

func TestExpiryKeepsAGoodBackupForTheWindow(t *testing.T) {
	h := standardTimeline(t, newStore(t), false)
	h.commit(180)
	h.backup("b3", 181)
	h.backup("b4", 182)
	h.segment(190, 185)
	h.drift(20, 70)
	must(t, h.expire(h.repo, 100))
	h.requireWindow("b1")
	h.requireRestores(toTime(100), "b1", 13)

	// A period later, the backup with drift has to do.
	must(t, h.expire(h.repo, 150))
	h.requireRestores(toTime(150), "b2", 13)
	must(t, h.expire(h.repo, 189))
	if _, err := os.Stat(filepath.Join(h.repo.String(), "b2")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("b2 has not expired with its finding: %v", err)
	}
}
