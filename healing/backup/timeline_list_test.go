package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"resilver/healing/backup/store"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// countingStore counts the requests that a bucket would get for reading, and stores without flushing.
type countingStore struct {
	store.Store
	requests atomic.Int64
}

func (s *countingStore) Create(_ context.Context, name string, body io.Reader, _ int64) error {
	data, err := io.ReadAll(body)
	path := filepath.Join(s.String(), name)
	return errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, data, 0o600))
}

func (s *countingStore) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	s.requests.Add(1)
	return s.Store.Open(ctx, name)
}

func (s *countingStore) List(ctx context.Context, r store.Range) ([]store.Object, error) {
	objects, err := s.Store.List(ctx, r)
	s.requests.Add(1 + int64(max(0, len(objects)-1)/store.PageObjects))
	return objects, err
}

func (s *countingStore) Dirs(ctx context.Context) ([]string, error) {
	s.requests.Add(1)
	return s.Store.Dirs(ctx)
}

func (s *countingStore) count(work func()) int64 {
	before := s.requests.Load()
	work()
	return s.requests.Load() - before
}

// idle adds empty segments, one a second. They are links to the first, because compressing each would be slow.
func (h *testTimeline) idle(count int) {
	h.segment(h.Last.Until.Sub(at(0)).Seconds() + 1)
	empty := filepath.Join(h.Location(), h.Last.Archive.Name)
	for range count - 1 {
		s, archive := h.Last, *h.Last.Archive
		s.Number, s.From, s.Until, s.Archive = s.Number+1, s.Until, state.StampOf(s.Until.Add(time.Second)), &archive
		archive.Name = fmt.Sprintf("%0*d-IDLE%s", segmentDigits, s.Number, segmentSuffix)
		must(h.t, errors.Join(os.Link(empty, filepath.Join(h.Location(), archive.Name)), h.describe(h.t.Context(), s)))
		h.Last = s
	}
}

// longTimeline has the backup b1, 2,000 segments, and transactions only in the segments 1, 1000 and 1990.
func longTimeline(t *testing.T) (*testTimeline, *countingStore) {
	r := newStore(t)
	counting := &countingStore{Store: r.store}
	r.store = counting
	h := newTestTimeline(t, r, true, "orders", 1, 0)
	h.backup("b1", 0.5)
	h.segment(1, 0)
	h.idle(998)
	h.segment(1000, 999)
	h.idle(989)
	h.segment(1990, 1989)
	h.idle(10)
	return h, counting
}

func TestCostOfALongTimeline(t *testing.T) {
	h, counting := longTimeline(t)
	window := func() (w Window) {
		timeline, err := h.repo.NewestTimeline(t.Context(), h.ClusterID)
		must(t, err)
		w, err = timeline.Window(t.Context(), model.BackupEvidence{})
		must(t, err)
		return w
	}

	t.Run("a repeated listing reads one page", func(t *testing.T) {
		window()
		if requests := counting.count(func() { window() }); requests > 7 {
			t.Errorf("%d requests", requests)
		}
	})

	t.Run("a restore and its test pass over idle periods", func(t *testing.T) {
		requests := counting.count(func() {
			h.requireRestores(RecoveryRequest{}, "b1", 3)
			test := &Test{Repository: h.repo, Evidence: model.BackupEvidence{ClusterID: h.ClusterID}}
			_, err := test.ReadBack(t.Context(), "", time.Hour, nil)
			must(t, err)
		})
		if requests > 250 {
			t.Errorf("%d requests", requests)
		}
	})

	t.Run("a scan passes over idle periods", func(t *testing.T) {
		var numbers []int
		requests := counting.count(func() {
			must(t, Scan(t.Context(), h.reload(), at(0), at(3000), func(s Segment) (int, error) { return s.Number, nil },
				func(_ Segment, number int) bool { numbers = append(numbers, number); return true }))
		})
		if requests > 120 || !slices.Equal(numbers, []int{1990, 1000, 1}) {
			t.Errorf("%v after %d requests", numbers, requests)
		}
	})

	t.Run("damage that a test passes over harms no restore", func(t *testing.T) {
		for _, number := range []int{3, 500, 501, 999} {
			must(t, os.WriteFile(h.descriptionPath(number), nil, 0o600))
			h.requireRestores(toTime(float64(number)), "b1", 1)
			h.requireRestores(toTime(float64(number+1)), "b1", h.countBefore(number+1))
			h.requireRestores(RecoveryRequest{}, "b1", 3)
		}
	})

	t.Run("a test finds damage after an idle period", func(t *testing.T) {
		must(t, os.WriteFile(h.dataPath(1990), nil, 0o600))
		test := &Test{Repository: h.repo, Evidence: model.BackupEvidence{ClusterID: h.ClusterID}}
		if _, err := test.ReadBack(t.Context(), "", time.Hour, nil); !errors.Is(err, ErrDamaged) || window().Oldest() != nil {
			t.Errorf("got %v", err)
		}
	})
}

func TestListingsFindEveryMissingSegment(t *testing.T) {
	h, _ := longTimeline(t)
	listed := func() []int {
		timeline := h.reload()
		missing, err := timeline.missingSegments(t.Context())
		if must(t, err); timeline.Last.Number != 2000 {
			t.Fatalf("the last segment is %d", timeline.Last.Number)
		}
		return missing
	}
	listed()

	// These are at the ends of pages, and where the search for the end looks.
	lost := []int{257, 499, 500, 501, 999, 1000, 1999}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		lost = append(lost, 2+random.IntN(1998))
	}
	lost = slices.Compact(slices.Sorted(slices.Values(lost)))
	for i, number := range lost {
		must(t, os.Remove([]string{h.descriptionPath(number), h.dataPath(number)}[i%2]))
	}

	for range 4 { // the timeline has five pages
		listed()
	}
	if got := listed(); !slices.Equal(got, lost) {
		t.Errorf("repeated listings found %v, want %v", got, lost)
	}
	h.repo.memory = &memory{}
	if got := listed(); !slices.Equal(got, lost) {
		t.Errorf("a first listing found %v, want %v", got, lost)
	}

	must(t, os.WriteFile(h.descriptionPath(1999), nil, 0o600))
	must(t, os.WriteFile(fmt.Sprintf("%s/%0*d-BACK%s", h.Location(), segmentDigits, 1999, segmentSuffix), nil, 0o600))
	if got := listed(); !slices.Equal(got, lost[:len(lost)-1]) {
		t.Errorf("after the last one is back, a listing found %v", got)
	}

	for number := 1500; number <= 2000; number++ {
		_ = os.Remove(h.descriptionPath(number))
	}
	if last := h.reload().Last.Number; last != 1499 && !slices.Contains(lost, 1499) {
		t.Errorf("without its end, the last segment is %d", last)
	}
}
