package backup

import (
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/healing/backup/store/storetest"
	"resilver/watchdog/model"
)

// A lifecycle rule that is longer than backup.keep deletes nothing but timeline.json.
func TestTimelineOutlivesItsOldestObject(t *testing.T) {
	onBothEngines(t, func(t *testing.T, mariaDB bool) {
		h := standardTimeline(t, newStore(t), mariaDB)
		must(t, h.expire(h.repo, 63))
		before, err := h.reload().Window(t.Context(), model.BackupEvidence{})
		must(t, errors.Join(err, os.Remove(filepath.Join(h.Location(), timelineName))))

		found := h.reload()
		if found == nil {
			t.Fatal("the timeline is gone")
		}
		after, err := found.Window(t.Context(), model.BackupEvidence{})
		if must(t, err); after.String() != before.String() || found.Cluster != "orders" {
			t.Errorf("the window of %q is %s instead of %s", found.Cluster, after, before)
		}
		h.requireRestores(RecoveryRequest{Target: Target{Time: at(73)}, Cluster: "orders"}, "b2", 12)

		h.Timeline = found
		must(t, found.ReplaceLostInfo(t.Context()))
		h.segment(90, 85)
		if h.requireRestores(RecoveryRequest{}, "b2", 14); h.reload().lacksInfo {
			t.Errorf("%s was not replaced", timelineName)
		}
	})
}

func TestTimelineOfAnEarlierReleaseOutlivesItsOldestObject(t *testing.T) {
	h := standardTimeline(t, newStore(t), true)
	last := h.Last
	last.Origin = nil
	must(t, os.Remove(h.descriptionPath(8)))
	must(t, h.describe(t.Context(), last))
	must(t, os.Remove(filepath.Join(h.Location(), timelineName)))
	h.requireRestores(RecoveryRequest{Target: Target{Time: at(45)}, Cluster: "orders"}, "b1", 6)
}

// refuse makes the store refuse to deliver the objects whose keys match.
func refuse(proxy *storetest.Proxy, pattern, code string) {
	keys := regexp.MustCompile(pattern)
	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		if r.Op == "GetObject" && keys.MatchString(r.URL.Path) {
			r.Refuse(w, http.StatusForbidden, code)
		} else {
			r.Forward(w)
		}
	})
}

func TestUnreadableObjectAffectsOnlyItself(t *testing.T) {
	proxy := storetest.Start(t, storetest.Options{}).Proxy()
	h := standardTimeline(t, open(t, proxy.Config("p")), true)
	other := newTestTimeline(t, h.repo, true, "users", 1, 0)
	other.segment(10, 5)
	reopen := func() { h.repo = open(t, proxy.Config("p")) }

	for _, c := range []struct{ pattern, backup string }{
		{"b2/manifest.json", "b1"}, {"b1/manifest.json", "b2"}, {"timeline.json", "b2"}, {"users-id", "b2"}, {"orders.*00[1-5][-.]", "b2"},
	} {
		refuse(proxy, c.pattern, "InvalidObjectState")
		reopen()
		h.requireRestores(RecoveryRequest{Target: Target{Time: at(73)}, Cluster: "orders"}, c.backup, 12)
		catalog, err := h.repo.Catalog(t.Context(), "")
		if must(t, err); !slices.ContainsFunc(Judge(catalog, model.BackupEvidence{}).Windows, func(w Window) bool { return w.Oldest() != nil }) {
			t.Errorf("without %s there is no window", c.pattern)
		}
		if strings.Contains(c.pattern, "manifest") && (len(catalog.Unreadable) != 1 || !strings.Contains(catalog.Unreadable[0].Error(), c.pattern)) {
			t.Errorf("without %s it reports %v", c.pattern, catalog.Unreadable)
		}
	}

	t.Run("the segments that it may need do not expire", func(t *testing.T) {
		refuse(proxy, "b1/manifest.json", "AccessDenied")
		reopen()
		must(t, h.expire(h.repo, 35))
		proxy.SetHook(nil)
		h.requireRestores(RecoveryRequest{Target: Target{Time: at(45)}, Cluster: "orders"}, "b1", 6)
	})

	t.Run("a store that refuses everything does not look empty", func(t *testing.T) {
		refuse(proxy, ".", "AccessDenied")
		reopen()
		if backups, err := h.repo.List(t.Context()); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("got %v, %v", backups, err)
		}
	})
}

// By default, a lifecycle rule moves only large objects, so the manifest stays readable.
func TestBackupInColdStorageIsNotGood(t *testing.T) {
	proxy := storetest.Start(t, storetest.Options{}).Proxy()
	h := standardTimeline(t, open(t, proxy.Config("p")), false)
	archive := regexp.MustCompile(`(<Key>p/b2/data.tar.zst</Key>.*?<StorageClass>)STANDARD`)
	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		if r.Op != "ListObjectsV2" {
			r.Forward(w)
			return
		}
		answer := httptest.NewRecorder()
		r.Forward(answer)
		_, _ = w.Write(archive.ReplaceAll(answer.Body.Bytes(), []byte("${1}GLACIER")))
	})

	if rec := h.requireRestores(RecoveryRequest{}, "b1", 13); !strings.Contains(strings.Join(rec.Warnings, ""), "cold storage") {
		t.Errorf("the warnings are %q", rec.Warnings)
	}
}

func TestStrayJSONTakesLittleMemory(t *testing.T) {
	maxMegabytes := uint64(48)
	if build, ok := debug.ReadBuildInfo(); ok && slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		maxMegabytes = 110 // the race detector empties the JSON decoder's pools, which makes about 80 MB of garbage
	}
	for name, content := range map[string][3]string{
		"stray/manifest.json":  {`{"files":[`, `{},`, `{}]}`},
		"paths/manifest.json":  {`{"files":[`, `{"path":"` + strings.Repeat("p", 60) + `"},`, `{}]}`},
		"events/manifest.json": {`{"events":[`, `{},`, `{}]}`},
		"case/manifest.json":   {`{"FILES":[`, `{},`, `{}]}`},

		"binlogs-orders-id-0001/000000009.json": {`{"commits":[`, `{},`, `{}]}`},
	} {
		h := standardTimeline(t, newStore(t), false)
		path := filepath.Join(h.repo.String(), name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must(t, os.WriteFile(path, []byte(content[0]+strings.Repeat(content[1], 4<<20/len(content[1]))+content[2]), 0o600))

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		catalog, err := h.repo.Catalog(t.Context(), "")
		runtime.ReadMemStats(&after)
		if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; err != nil || len(catalog.Backups) != 2 || allocated > maxMegabytes {
			t.Errorf("%s of 4 MB: %d backups after allocating %d MB: %v", name, len(catalog.Backups), allocated, err)
		}
	}
}

func TestManifestThatWasReplacedIsReadAgain(t *testing.T) {
	h := standardTimeline(t, newStore(t), false)
	h.reload()
	path := filepath.Join(h.repo.String(), "b2", manifestName)
	manifest, err := os.ReadFile(path)
	must(t, errors.Join(err, os.WriteFile(path, make([]byte, len(manifest)), 0o600), os.Chtimes(path, time.Time{}, time.Now().Add(time.Minute))))
	h.requireRestores(RecoveryRequest{}, "b1", 13)
}
