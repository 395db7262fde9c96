package backup

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"

	"resilver/config"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
)

// checkCut checks a restore of standardTimeline that must end with the first count transactions, from each backup.
func (h *testTimeline) checkCut(req RecoveryRequest, count int) {
	h.t.Helper()
	newest := "b2"
	switch {
	case count < h.inBackup["b1"]:
		h.requireFails(req, "no backup precedes it", ErrUnreachable)
		return
	case count < h.inBackup["b2"]:
		h.requireFails(req.from("b2"), "use backup b1", ErrUnreachable)
		newest = "b1"
	}
	h.requireRestores(req.from("b1"), "b1", count)
	rec := h.requireRestores(req, newest, count)

	for index, got := range map[int]*model.ArchivedTransaction{count - 1: rec.LastIncluded, count: rec.FirstExcluded} {
		if index == len(h.committed) && got == nil {
			continue
		}
		if want := h.committed[index]; got == nil || got.GTID != want.gtid.String() || !got.Committed.Equal(at(float64(want.second))) {
			h.t.Errorf("%+v: the neighbour is %+v, want %s", req, got, want.gtid)
		}
	}
}

func TestEveryCutYieldsExactlyItsTransactions(t *testing.T) {
	onBothEngines(t, func(t *testing.T, mariaDB bool) {
		h := standardTimeline(t, newStore(t), mariaDB)
		for _, second := range []int{0, 3, 4, 10, 11, 12, 14, 15, 16, 19, 20, 21, 30, 35, 40, 41, 42, 50, 51, 52, 55, 56, 58, 59, 60, 61, 66, 70, 71, 75, 76, 80} {
			h.checkCut(toTime(float64(second)+0.7), h.countBefore(second))
		}
		for count := range h.committed {
			h.checkCut(h.before(count), count)
		}
		h.checkCut(RecoveryRequest{}, len(h.committed))

		const window = "from 2026-09-21 14:13:34 UTC to 2026-09-21 14:14:40 UTC"
		h.requireFails(toTime(-1), window, ErrUnreachable)
		h.requireFails(toTime(81), window, ErrUnreachable)
		h.commit(85)
		h.requireFails(h.before(len(h.committed)-1), window, ErrUnreachable)
		h.requireFails(toTime(50).from("other"), "continues from backup other", ErrUnreachable)
	})
}

func TestGTIDOfAnotherMariaDBServerIsRefused(t *testing.T) {
	h := standardTimeline(t, newStore(t), true)
	gtid, err := gtidset.ParseGTID("0-1-17") // server 2 wrote that number
	must(t, err)
	h.requireFails(RecoveryRequest{Target: Target{Before: gtid}}, "no transaction 0-1-17", ErrUnreachable)
}

func TestTimelineWithoutSegmentsOrBackup(t *testing.T) {
	h := newTestTimeline(t, newStore(t), false, "orders", 1, 0)
	for _, req := range []RecoveryRequest{{}, toTime(0)} {
		h.requireFails(req, "no usable backup", ErrUnreachable)
	}
	h.backup("b1", 5)
	h.segment(10)
	if rec := h.requireRestores(RecoveryRequest{}, "b1", 0); rec.Segments() != 0 || rec.LastIncluded != nil {
		t.Errorf("%+v", rec)
	}
}

// damages are the ways in which an object can be damaged. other is the same kind of object of another segment.
var damages = map[string]func(t *testing.T, path, other string){
	"missing": func(t *testing.T, path, _ string) { must(t, os.Remove(path)) },
	"empty":   func(t *testing.T, path, _ string) { must(t, os.Truncate(path, 0)) },
	"truncated": func(t *testing.T, path, _ string) {
		edit(t, path, func(data []byte) []byte { return data[:len(data)-3] })
	},
	"flipped": func(t *testing.T, path, _ string) {
		edit(t, path, func(data []byte) []byte { data[len(data)/2] ^= 1; return data })
	},
	"swapped": func(t *testing.T, path, other string) {
		data, err := os.ReadFile(other)
		must(t, errors.Join(err, os.WriteFile(path, data, 0o600)))
	},
}

// whileDamaged calls check while an object is damaged.
func whileDamaged(t *testing.T, path string, damage, check func()) {
	sound, err := os.ReadFile(path)
	must(t, err)
	damage()
	defer func() { must(t, os.WriteFile(path, sound, 0o600)) }()
	check()
}

func TestDamageFailsOnlyTheRestoresThatNeedTheSegment(t *testing.T) {
	onBothEngines(t, func(t *testing.T, mariaDB bool) {
		h := standardTimeline(t, newStore(t), mariaDB)
		restores := []struct {
			req    RecoveryRequest
			backup string
			count  int
			needs  []int
		}{
			{toTime(17), "b1", 4, []int{2}},
			{toTime(45), "b1", 6, []int{2, 3, 4, 5}},
			{h.before(6), "b1", 6, []int{2, 3, 4, 5}},
			{toTime(68), "b2", 11, []int{6, 7}},
			{toTime(73), "b2", 12, []int{6, 7, 8}},
			{h.before(12), "b2", 12, []int{6, 7, 8}},
		}

		for number := 1; number <= 8; number++ {
			for kind, path := range map[string]func(int) string{"data": h.dataPath, "description": h.descriptionPath} {
				for name, damage := range damages {
					if name != "missing" && (!mariaDB || number != 2 && number != 4 && number != 8) {
						continue // all damage takes the same path, and this saves time
					}
					t.Run(fmt.Sprintf("%s %s %d", name, kind, number), func(t *testing.T) {
						h.t = t
						damaged, other := path(number), path(map[bool]int{true: 2, false: 1}[number == 1])
						whileDamaged(t, damaged, func() { damage(t, damaged, other) }, func() {
							for _, r := range restores {
								// Of the segments without transactions, only the first description is read.
								isUnread := name != "missing" && (number == 4 || number == 3 && kind == "data")
								if slices.Contains(r.needs, number) && !isUnread {
									h.requireFails(r.req, h.segmentName(number), ErrDamaged, ErrUnreachable)
								} else {
									h.requireRestores(r.req, r.backup, r.count)
								}
							}
							// A deleted last description looks like one that is about to be written.
							if number >= 6 && (number < 8 || kind == "data" || name != "missing") {
								h.requireFails(RecoveryRequest{}, h.segmentName(number), ErrDamaged)
							}
						})
					})
				}
			}
		}
	})
}

func TestEveryChangedByteIsDamage(t *testing.T) {
	h := standardTimeline(t, open(t, withAge(t, config.Backup{Store: t.TempDir()})), true)
	for _, path := range []string{h.descriptionPath(7), h.dataPath(7)} {
		info, err := os.Stat(path)
		must(t, err)
		for i := range info.Size() {
			if path == h.dataPath(7) && i%8 > 0 {
				continue // decrypting is slow
			}
			flip := func() { edit(t, path, func(data []byte) []byte { data[i] ^= 1; return data }) }
			whileDamaged(t, path, flip, func() {
				s, err := h.Segment(t.Context(), 7)
				if err == nil {
					_, err = h.cut(t.Context(), s, func(int, gtidset.GTID) bool { return false })
				}
				if !errors.Is(err, ErrDamaged) {
					t.Fatalf("byte %d of %s: %v", i, path, err)
				}
			})
		}
	}
}

func TestLostFirstSegmentIsNamed(t *testing.T) {
	h := newTestTimeline(t, newStore(t), true, "orders", 1, 0)
	h.backup("b1", 1)
	h.segment(10, 5)
	h.segment(20, 15)
	must(t, os.Remove(h.descriptionPath(1)))
	for _, req := range []RecoveryRequest{{}, toTime(7), toTime(17), h.before(0), h.before(1)} {
		h.requireFails(req, h.segmentName(1), ErrUnreachable)
	}
}

func TestSegmentsThatFormNoChainAreDamage(t *testing.T) {
	onBothEngines(t, func(t *testing.T, mariaDB bool) {
		h := newTestTimeline(t, newStore(t), mariaDB, "orders", 1, 0)
		h.backup("b1", 1)
		h.commit(5)
		h.nextTransaction() // is claimed, but not stored
		h.segment(10)
		h.segment(20, 15)
		h.requireFails(RecoveryRequest{}, h.segmentName(1), ErrDamaged)
	})
}

func TestEncryptedSegmentsNeedTheIdentityToPlan(t *testing.T) {
	cfg := withAge(t, config.Backup{Store: t.TempDir()})
	h := standardTimeline(t, open(t, cfg), false)
	h.requireRestores(toTime(73).from("b1"), "b1", 12)

	for _, identity := range []string{"", withAge(t, cfg).Age.IdentityFile} {
		cfg.Age.IdentityFile = identity
		for _, req := range []RecoveryRequest{{}, toTime(35), toTime(73), h.before(6)} {
			if _, err := open(t, cfg).PlanRecovery(t.Context(), req); !errors.Is(err, ErrIdentity) {
				t.Errorf("%+v: %v", req, err)
			}
		}
	}
}

func TestReusedGTIDsNeedABackupToChooseTheTimeline(t *testing.T) {
	r := newStore(t)
	old := standardTimeline(t, r, true)
	h := newTestTimeline(t, r, true, "orders", 2, 100)
	h.backup("b3", 105)
	h.segment(120, 110, 111, 112, 113, 114)

	h.requireFails(h.before(4), "2 timelines match it", ErrUnreachable)
	h.requireRestores(h.before(4).from("b3"), "b3", 4)
	old.requireRestores(h.before(4).from("b1"), "b1", 4)
	h.requireRestores(toTime(114), "b3", 4)
	old.requireRestores(toTime(17), "b1", 4)
	h.requireRestores(RecoveryRequest{}, "b3", 5)
	old.requireRestores(RecoveryRequest{}.from("b2"), "b2", 13)
	h.requireFails(toTime(90), "timeline 2", ErrUnreachable)
	h.requireFails(toTime(114).from("b1"), "timeline 1", ErrUnreachable)

	must(t, os.Truncate(h.Location()+"/"+timelineName, 10))
	h.requireRestores(RecoveryRequest{}, "b3", 5)
	must(t, os.WriteFile(h.Location()+"/"+timelineName, []byte(`{"version": 2}`), 0o600))
	for _, req := range []RecoveryRequest{{}, toTime(114)} {
		h.requireFails(req, h.Location()+": its "+timelineName, ErrDamaged)
	}
	old.requireRestores(toTime(17), "b1", 4)
}

func TestClustersInOneStoreAreKeptApart(t *testing.T) {
	r := newStore(t)
	h := standardTimeline(t, r, true)
	other := newTestTimeline(t, r, true, "users", 1, 1)
	other.segment(10, 2, 3, 4, 5)
	other.backup("u1", 16)
	other.segment(90, 16, 85)

	for _, req := range []RecoveryRequest{{}, toTime(17), h.before(4)} {
		h.requireFails(req, "2 timelines match it", ErrUnreachable)
	}
	h.requireRestores(RecoveryRequest{Target: Target{Time: at(17)}, Cluster: "orders"}, "b1", 4)
	h.requireRestores(RecoveryRequest{Cluster: "orders"}, "b2", 13)
	other.requireRestores(RecoveryRequest{Cluster: "users"}, "u1", 6)
	other.requireRestores(RecoveryRequest{Cluster: "orders", Backup: "u1"}, "u1", 6)
	h.requireFails(RecoveryRequest{Cluster: "third"}, "no archived binary logs", ErrUnreachable)
}
