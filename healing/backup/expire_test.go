package backup

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"resilver/config"
	"resilver/healing/backup/store"
)

// history is a directory store with backups of one small datadir.
type history struct {
	*Repository
	t         *testing.T
	dir, data string
	backups   map[string]*Backup
}

// newHistory saves scheduled backups whose IDs are their ages, such as 3d.
func newHistory(t *testing.T, ages string) *history {
	h := &history{t: t, dir: t.TempDir(), data: newDatadir(t, 10), backups: map[string]*Backup{}}
	h.Repository = open(t, config.Backup{Store: h.dir})
	for id := range strings.FieldsSeq(ages) {
		age, err := config.ParseDuration(id)
		must(t, err)
		h.backups[id] = save(t, h.Repository, h.data, scheduled(id, age))
	}
	return h
}

// expire runs Expire with a window of a week, at a time that is later than now, and checks what it deletes.
func (h *history) expire(later time.Duration, want string) {
	h.t.Helper()
	deleted, err := h.Expire(h.t.Context(), "c1", 7*day, time.Now().Add(later))
	if got := strings.Join(deleted, " "); err != nil || got != want {
		h.t.Fatalf("deleted %q, want %q: %v", got, want, err)
	}
	for _, id := range deleted {
		if _, err := os.Stat(h.dir + "/" + id); err == nil {
			h.t.Errorf("%s is left with %v", id, readTree(h.t, h.dir+"/"+id))
		}
	}
}

func TestExpireKeepsTheWindow(t *testing.T) {
	for ages, want := range map[string]string{
		"":                       "",
		"90d":                    "",
		"80d 90d":                "",
		"70d 80d 90d":            "90d",
		"1h 1d 2d 6d":            "",
		"1h 1d 6d 8d":            "",
		"1h 6d 8d 9d 10d":        "10d 9d",
		"1h 80d 90d":             "90d",
		"-900d -1d 80d 90d":      "",
		"-900d 1h 1d 2d 8d 9d":   "9d",
		"-900d -800d -700d -60d": "",
	} {
		t.Run(ages, func(t *testing.T) { newHistory(t, ages).expire(0, want) })
	}
}

// TestExpireTouchesOnlyItsOwn adds backups that are not Expire's to delete. The old ones must stay, and the new ones
// must not count as replacements.
func TestExpireTouchesOnlyItsOwn(t *testing.T) {
	h := newHistory(t, "80d 90d")
	for suffix, age := range map[string]time.Duration{"-new": time.Hour, "-old": 400 * day} {
		for name, change := range map[string]func(*Manifest){
			"manual":    func(m *Manifest) { m.Scheduled = false },
			"same-name": func(m *Manifest) { m.ClusterID = "c2" },
			"longer-id": func(m *Manifest) { m.ClusterID = "c11" },
			"no-id":     func(m *Manifest) { m.ClusterID = "" },
		} {
			m := scheduled(name+suffix, age)
			change(&m)
			save(t, h.Repository, h.data, m)
		}
		for name, change := range map[string]func([]byte) []byte{
			"garbage":   func([]byte) []byte { return []byte("{") },
			"null":      func([]byte) []byte { return []byte("null") },
			"future":    replace(`"version": 2`, `"version": 3`),
			"no-date":   replace(`"taken"`, `"other"`),
			"renamed":   replace(`"id": "renamed`+suffix, `"id": "90d`),
			"elsewhere": replace(`"name": "data`, `"name": "../90d/data`),
		} {
			save(t, h.Repository, h.data, scheduled(name+suffix, age))
			edit(t, h.dir+"/"+name+suffix+"/"+manifestName, change)
		}
	}
	for _, name := range []string{"notes.txt", "unknown/" + archiveName, "unknown/.upload-1", "odd/" + archiveName, "odd/upload-1.json"} {
		must(t, os.MkdirAll(filepath.Dir(h.dir+"/"+name), 0o700))
		must(t, os.WriteFile(h.dir+"/"+name, []byte("?"), 0o600))
	}
	saveDirectory(t, h.dir+"/v1", h.data)

	before := readTree(t, h.dir)
	h.expire(100*day, "")
	for id, keep := range map[string]time.Duration{"": day, "c1": 0} {
		if _, err := h.Expire(t.Context(), id, keep, time.Now()); err == nil {
			t.Errorf("cluster %q with a window of %s is accepted", id, keep)
		}
	}
	if deleted, err := h.Expire(t.Context(), "fresh", day, time.Now()); len(deleted) > 0 || err != nil || !maps.Equal(before, readTree(t, h.dir)) {
		t.Errorf("the store has changed: %v, %v", deleted, err)
	}
}

func TestDamagedBackupsReplaceNone(t *testing.T) {
	h := newHistory(t, "1d 8d 9d 10d 11d 12d")
	must(t, os.Remove(h.dir+"/1d/"+archiveName))
	must(t, os.Truncate(h.dir+"/8d/"+archiveName, 1))
	must(t, os.Truncate(h.dir+"/12d/"+archiveName, 1))
	h.expire(0, "12d 11d")
}

func TestHolds(t *testing.T) {
	h := newHistory(t, "8d 9d 10d 11d 12d 13d")
	for range 2 {
		must(t, h.backups["10d"].Hold(t.Context(), "the last backup before a restore"))
	}
	must(t, os.WriteFile(h.dir+"/11d/hold-by-hand.json", nil, 0o600))
	_, err := h.createMarker(t.Context(), "12d", holdPrefix, marker{}, holdLifetime) // of a process that has crashed
	must(t, err)
	release, err := h.backups["13d"].HoldWhileRestoring(t.Context())
	must(t, err)

	h.expire(0, "")
	release()
	release()
	h.expire(0, "13d")
	h.expire(1000*day, "12d")

	if err := h.backups["13d"].Hold(t.Context(), "too late"); !errors.Is(err, ErrNotFound) {
		t.Errorf("hold a deleted backup: %v", err)
	}
	if _, err := os.Stat(h.dir + "/13d"); err == nil {
		t.Error("the failed hold remains")
	}
}

func TestHoldIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, "8d 9d 10d")
		ctx, cancel := context.WithCancel(t.Context())
		release, err := h.backups["10d"].HoldWhileRestoring(ctx)
		must(t, err)
		cancel()

		time.Sleep(3*holdLifetime + time.Second)
		h.expire(0, "")
		if files := readTree(t, h.dir+"/10d"); len(files) != 4 {
			t.Errorf("old holds remain: %v", slices.Collect(maps.Keys(files)))
		}
		release()
		h.expire(0, "10d")
	})
}

// hookedStore calls before ahead of each operation, with the number of that operation. An error fails the operation.
type hookedStore struct {
	store.Store
	once   sync.Once
	turn   chan struct{} // a listing reads several manifests at once, and a mutex would stop fake time
	count  int
	before func(step int) error
}

func (s *hookedStore) step() error {
	s.once.Do(func() { s.turn = make(chan struct{}, 1) })
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	s.count++
	return s.before(s.count)
}

func (s *hookedStore) Create(ctx context.Context, name string, body io.Reader, size int64) error {
	if err := s.step(); err != nil {
		return err
	}
	return s.Store.Create(ctx, name, body, size)
}

func (s *hookedStore) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := s.step(); err != nil {
		return nil, err
	}
	return s.Store.Open(ctx, name)
}

func (s *hookedStore) List(ctx context.Context, r store.Range) ([]store.Object, error) {
	if err := s.step(); err != nil {
		return nil, err
	}
	return s.Store.List(ctx, r)
}

func (s *hookedStore) Delete(ctx context.Context, names ...string) error {
	if err := s.step(); err != nil {
		return err
	}
	return s.Store.Delete(ctx, names...)
}

// atEachStep runs test with the steps 1, 2 and so on, until the hooked repository makes fewer operations than that.
// The hook gets the distance of each operation from the step.
func atEachStep(t *testing.T, test func(t *testing.T, h *history, hooked func(hook func(distance int) error) *Repository)) {
	for step, reached := 1, true; reached && !t.Failed(); step++ {
		reached = false
		synctest.Test(t, func(t *testing.T) {
			h := newHistory(t, "8d 9d 10d")
			test(t, h, func(hook func(int) error) *Repository {
				return &Repository{memory: &memory{}, store: &hookedStore{Store: h.store, before: func(count int) error {
					reached = reached || count == step
					return hook(count - step)
				}}}
			})
			if t.Failed() {
				t.Logf("at step %d", step)
			}
		})
	}
}

func TestHoldAtEachStepOfExpire(t *testing.T) {
	outcomes := map[bool]bool{}
	atEachStep(t, func(t *testing.T, h *history, hooked func(func(int) error) *Repository) {
		var holder sync.WaitGroup
		holdErr := ErrNotFound
		deleted, err := hooked(func(distance int) error {
			if distance == 0 {
				holder.Go(func() { holdErr = h.backups["10d"].Hold(t.Context(), "race") })
				synctest.Wait()
			}
			return nil
		}).Expire(t.Context(), "c1", 7*day, time.Now())
		must(t, err)
		holder.Wait()

		outcomes[holdErr == nil] = true
		if holdErr == nil {
			requireUnpacks(t, h.backups["10d"], h.data)
			h.expire(day, "")
		}
		if (holdErr == nil) != (len(deleted) == 0) {
			t.Errorf("the hold: %v; deleted: %v", holdErr, deleted)
		}
	})
	if len(outcomes) != 2 {
		t.Error("the same side always won")
	}
}

func TestExpireAtEachStepOfHold(t *testing.T) {
	atEachStep(t, func(t *testing.T, h *history, hooked func(func(int) error) *Repository) {
		b := *h.backups["10d"]
		b.repo = hooked(func(distance int) (err error) {
			if distance == 0 {
				_, err = h.Expire(t.Context(), "c1", 7*day, time.Now())
			}
			return err
		})
		if err := b.Hold(t.Context(), "race"); (err == nil) != strings.Contains(listed(t, h.Repository), "10d") {
			t.Errorf("the hold: %v; the backups: %s", err, listed(t, h.Repository))
		}
	})
}

// crashed fails every operation from the step on.
func crashed(distance int) error {
	if distance >= 0 {
		return errors.New("crashed")
	}
	return nil
}

func TestCrashAtEachStepOfExpire(t *testing.T) {
	atEachStep(t, func(t *testing.T, h *history, hooked func(func(int) error) *Repository) {
		_, _ = hooked(crashed).Expire(t.Context(), "c1", 7*day, time.Now())
		if b, err := h.load(t.Context(), "10d"); err == nil {
			requireUnpacks(t, b, h.data)
		}

		_, err := h.Expire(t.Context(), "c1", 7*day, time.Now().Add(day))
		if left, _ := os.ReadDir(h.dir); err != nil || len(left) != 2 || listed(t, h.Repository) != "8d 9d" {
			t.Errorf("%v remain: %v", left, err)
		}
	})
}

func TestCrashAtEachStepOfSave(t *testing.T) {
	atEachStep(t, func(t *testing.T, h *history, hooked func(func(int) error) *Repository) {
		_, saveErr := hooked(crashed).Save(t.Context(), h.data, scheduled("new", 0), nil)

		// The next Save cleans up, even though Expire has not run.
		time.Sleep(day)
		save(t, h.Repository, h.data, scheduled("next", 0))
		if saveErr == nil {
			b, err := h.load(t.Context(), "new")
			must(t, err)
			requireUnpacks(t, b, h.data)
		}
		if left, _ := os.ReadDir(h.dir + "/new"); saveErr == nil && len(left) != 2 || saveErr != nil && len(left) != 0 {
			t.Errorf("%v remain after %v", left, saveErr)
		}
	})
}

func TestSlowUploadIsNoLeftover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, "")
		claim, err := h.keepMarker(t.Context(), "slow", uploadPrefix, marker{ClusterID: "c1"}, uploadLifetime)
		must(t, err)
		must(t, os.WriteFile(h.dir+"/slow/"+archiveName, nil, 0o600))

		time.Sleep(2*uploadLifetime + time.Second)
		h.expire(0, "")
		claim.stopRenewing()
		_, err = os.Stat(h.dir + "/slow/" + archiveName)
		must(t, err)
	})
}
