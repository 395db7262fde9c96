package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"resilver/healing/backup/store"
	"resilver/watchdog/model"
)

// reload returns the timeline as a new listing shows it, or nil if it is gone.
func (h *testTimeline) reload() *Timeline {
	timelines, err := h.repo.Timelines(h.t.Context())
	must(h.t, err)
	for _, t := range timelines {
		if t.dir() == h.dir() {
			return t
		}
	}
	return nil
}

func TestOnlyOneOfTwoWritersAppends(t *testing.T) {
	h := newTestTimeline(t, newStore(t), false, "orders", 1, 0)
	h.backup("b1", 0.5)
	if _, err := h.repo.StartTimeline(t.Context(), h.TimelineInfo); !errors.Is(err, fs.ErrExist) {
		t.Fatalf("a second start: %v", err)
	}

	rival := h.reload()
	for round := 1; round <= 10; round++ {
		h.commit(round)
		s, write := h.pending(float64(round + 1))
		results := make(chan error)
		for _, writer := range []*Timeline{h.Timeline, rival} {
			go func() { results <- writer.Append(t.Context(), s, write) }()
		}
		if a, b := <-results, <-results; (a == nil) == (b == nil) || !errors.Is(errors.Join(a, b), fs.ErrExist) {
			t.Fatalf("got %v and %v", a, b)
		}
		must(t, errors.Join(h.Refresh(t.Context()), rival.Refresh(t.Context())))
		if h.Last.Number != round || h.Last.Archive.Name != rival.Last.Archive.Name {
			t.Fatalf("the writers continue from %+v and %+v", h.Last, rival.Last)
		}
		h.dataPath(round) // the loser has removed its object
	}
	h.requireRestores(RecoveryRequest{}, "b1", 10)
}

func TestFailedAppendLeavesNoSegment(t *testing.T) {
	h := standardTimeline(t, newStore(t), false)
	h.commit(85)
	s, write := h.pending(90)
	if err := h.Append(t.Context(), s, func(w io.Writer) error { return errors.Join(write(w), io.ErrUnexpectedEOF) }); err == nil || h.reload().Last.Number != 8 {
		t.Fatalf("got %v", err)
	}
	h.segment(90)
	h.requireRestores(RecoveryRequest{}, "b2", 14)
}

func TestWindowBeginsAfterAMissingSegment(t *testing.T) {
	onBothEngines(t, func(t *testing.T, mariaDB bool) {
		h := standardTimeline(t, newStore(t), mariaDB)
		for _, c := range []struct {
			remove int
			oldest string
		}{{1, "b1"}, {4, "b2"}, {8, ""}} {
			must(t, os.Remove(h.dataPath(c.remove)))
			w, err := h.reload().Window(t.Context(), model.BackupEvidence{})
			must(t, err)
			if (w.Oldest() == nil) != (c.oldest == "") || w.Oldest() != nil && (w.Oldest().ID != c.oldest || !w.Until.Equal(at(80))) || (w.Broken == nil) != (c.oldest == "b1") {
				t.Errorf("without segment %d: %+v", c.remove, w)
			}
		}
	})
}

func TestScanContinuesAfterDamage(t *testing.T) {
	h := standardTimeline(t, newStore(t), false)
	must(t, os.Remove(h.descriptionPath(6)))
	var numbers []int
	err := Scan(t.Context(), h.reload(), at(51), at(65), func(s Segment) (int, error) { return s.Number, nil },
		func(_ Segment, number int) bool { numbers = append(numbers, number); return true })
	if !errors.Is(err, ErrDamaged) || !slices.Equal(numbers, []int{7, 5}) {
		t.Errorf("got %v, %v", numbers, err)
	}
}

// expire applies backup.keep at the second 200, such that the window begins at windowStart.
func (h *testTimeline) expire(r *Repository, windowStart int) error {
	keep := time.Duration(200-windowStart) * time.Second
	_, err := h.repo.Expire(h.t.Context(), h.ClusterID, keep, at(200))
	return errors.Join(err, r.ExpireTimelines(h.t.Context(), h.ClusterID, keep, at(200)))
}

// secondTimeline follows standardTimeline, and has enough backups for all earlier ones to expire.
func secondTimeline(t *testing.T, r *Repository, mariaDB bool) *testTimeline {
	h := newTestTimeline(t, r, mariaDB, "orders", 2, 100)
	h.backup("b3", 102)
	h.segment(110, 105)
	h.backup("b4", 112)
	h.segment(120, 115)
	return h
}

func TestExpiryKeepsTheWholeWindowRestorable(t *testing.T) {
	onBothEngines(t, func(t *testing.T, mariaDB bool) {
		r := newStore(t)
		h, next := standardTimeline(t, r, mariaDB), secondTimeline(t, r, mariaDB)
		foreign := newTestTimeline(t, r, mariaDB, "users", 1, -100)
		foreign.segment(-90, -95)
		foreign.segment(-80)
		foreignFiles := readTree(t, foreign.Location())

		for _, c := range []struct{ windowStart, first int }{{5, 1}, {14, 2}, {35, 2}, {61, 2}, {63, 6}, {80, 6}} {
			must(t, h.expire(r, c.windowStart))
			if got := h.reload(); got.first != c.first || len(readTree(t, h.Location())) != 2*(9-c.first)+1 {
				t.Fatalf("%+v: the first segment is %d", c, got.first)
			}
			for second := max(c.windowStart, 14); second <= 80; second += 7 {
				count, backup := h.countBefore(second), "b1"
				if count >= h.inBackup["b2"] {
					backup = "b2"
				}
				h.requireRestores(RecoveryRequest{Target: Target{Time: at(float64(second))}, Cluster: "orders"}, backup, count)
			}
		}
		h.requireFails(toTime(17), "has expired", ErrUnreachable)

		must(t, h.expire(r, 81))
		if _, err := os.Stat(h.Location()); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the old timeline is left: %v", err)
		}
		next.requireRestores(toTime(103), "b3", 0)

		// The archiver continues from the newest timeline's last segment.
		must(t, h.expire(r, 199))
		if got := next.reload(); got.first != 2 || got.Last.Number != 2 || !maps.Equal(foreignFiles, readTree(t, foreign.Location())) {
			t.Errorf("got %+v, or another cluster's timeline has changed", got)
		}
	})
}

func TestHeldTimelineDoesNotExpire(t *testing.T) {
	r := newStore(t)
	h := standardTimeline(t, r, false)
	secondTimeline(t, r, false)
	release, err := h.requireRestores(toTime(45), "b1", 6).Hold(t.Context())
	must(t, err)

	now := time.Now()
	must(t, r.ExpireTimelines(t.Context(), h.ClusterID, time.Hour, now))
	h.requireRestores(toTime(45), "b1", 6)
	release()
	_, err = r.createMarker(t.Context(), h.dir(), holdPrefix, marker{}, -time.Minute) // of a killed restore
	must(t, errors.Join(err, r.ExpireTimelines(t.Context(), h.ClusterID, time.Hour, now)))
	if _, err := os.Stat(h.Location()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the timeline is left: %v", err)
	}
}

// failingDeletes is a store that fails after some deletions.
type failingDeletes struct {
	store.Store
	left int
}

func (s *failingDeletes) Delete(ctx context.Context, names ...string) error {
	for _, name := range names {
		if s.left--; s.left < 0 {
			return io.ErrClosedPipe
		}
		if err := s.Store.Delete(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

func TestInterruptedExpiryLooksLikeNoDamage(t *testing.T) {
	r := newStore(t)
	h := standardTimeline(t, r, true)
	secondTimeline(t, r, true)

	for _, c := range []struct{ windowStart, objects int }{{63, 7}, {81, 0}} {
		for h.expire(&Repository{store: &failingDeletes{r.store, 1}, memory: &memory{}}, c.windowStart) != nil {
			got := h.reload()
			if missing, err := got.missingSegments(t.Context()); got.Damage != nil || len(missing) > 0 || err != nil {
				t.Fatalf("%+v lacks %v: %v", got, missing, err)
			}
			if c.objects > 0 {
				h.requireRestores(toTime(73), "b2", 12)
			}
		}
		if left, _ := os.ReadDir(h.Location()); len(left) != c.objects {
			t.Errorf("%+v: %v are left", c, left)
		}
	}
}
