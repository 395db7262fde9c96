package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// quarantineLiveDatadir replaces and quarantines the live datadir as a rebuild does, backdated to begin.
func quarantineLiveDatadir(t *testing.T, p StagingArea, id string, serverState *ServerState, begin time.Time) Quarantined {
	t.Helper()
	newDatadir(t, p.Path(NameNew), id)
	_, err := p.Quarantine(QuarantineRequest{ID: id, Old: exchangeDatadirs(t, p), ServerState: serverState})
	must(t, err)
	setQuarantinedSince(t, p, id, begin)
	kept, err := p.ListQuarantined()
	must(t, err)
	return kept[0]
}

// After each refusal, Prune keeps the newest old datadir and all others.
func TestMarkForDeletionRefusesDatadirThatMayBeNeeded(t *testing.T) {
	now := time.Now()
	day := 24 * time.Hour
	checked := func(only string) *ServerState {
		return &ServerState{Executed: "a:1-9", UniqueDataChecked: true, UniqueData: only}
	}
	for name, c := range map[string]struct {
		served *ServerState
		age    time.Duration
		spoil  func(p StagingArea, k *Quarantined)
		why    string
	}{
		"too young":                       {checked(""), day - time.Minute, nil, ", less than"},
		"from the future":                 {checked(""), -time.Hour, nil, ", less than"},
		"local objects":                   {checked("objects that existed on no other node: a.b"), 9 * day, nil, "only copy of some data: objects that existed on no other node: a.b"},
		"server was down":                 {nil, 9 * day, nil, "only copy"},
		"quarantined by an older release": {&ServerState{Executed: "a:1-9"}, 9 * day, nil, "only copy"},
		"not the newest":                  {checked(""), 9 * day, func(_ StagingArea, k *Quarantined) { k.ID = "r1" }, "not the newest"},
		"directory was replaced": {checked(""), 9 * day, func(p StagingArea, k *Quarantined) {
			must(t, os.Rename(k.Ref.Path, p.Path("old/saved")))
			newDatadir(t, k.Ref.Path, "the operator's")
		}, "not the newest"},
		"with an archive": {checked(""), 9 * day, func(p StagingArea, k *Quarantined) {
			a, err := p.EnsureArchive(k.ID)
			must(t, err)
			shelf := openDir(t, p.Path(NameOld))
			k.Archive = &a.Ref
			must(t, writeMetadata(shelf, *k))
		}, "only copy"},
	} {
		t.Run(name, func(t *testing.T) {
			p, _ := setUp(t)
			quarantineLiveDatadir(t, p, "r1", checked(""), now.Add(-20*day))
			k := quarantineLiveDatadir(t, p, "r2", c.served, now.Add(-c.age))
			if c.spoil != nil {
				c.spoil(p, &k)
			}
			if err := p.MarkForDeletion(k, now, day); err == nil || !strings.Contains(err.Error(), c.why) {
				t.Errorf("given up: %v, want %q", err, c.why)
			}
			_, err := p.Prune(PruneLimits{Now: now, Retention: 100 * day})
			must(t, err)
			for _, file := range []string{"old/r1/ibdata1", "old/r2/ibdata1"} {
				if !exists(p.Path(file)) {
					t.Errorf("%s is gone", file)
				}
			}
		})
	}
}

// Prune deletes only the marked datadir, even if a crash has interrupted an earlier deletion. The one before it then
// counts as the newest.
func TestPruneDeletesMarkedDatadir(t *testing.T) {
	p, _ := setUp(t)
	now, day := time.Now(), 24*time.Hour
	quarantineLiveDatadir(t, p, "r1", &ServerState{UniqueDataChecked: true}, now.Add(-20*day))
	k := quarantineLiveDatadir(t, p, "r2", &ServerState{UniqueDataChecked: true}, now.Add(-2*day))
	must(t, p.MarkForDeletion(k, now, day))
	must(t, os.Remove(filepath.Join(k.Ref.Path, "ibdata1"))) // a deletion that a crash has interrupted
	removed, err := p.Prune(PruneLimits{Now: now, Retention: time.Hour})
	must(t, err)
	if len(removed) != 1 || removed[0].ID != "r2" || exists(k.Ref.Path) || exists(k.Ref.Path+".json") || !exists(p.Path("old/r1/ibdata1")) {
		t.Errorf("removed %+v", removed)
	}
}

// An older release's metadata is readable, but does not justify deleting the newest datadir.
func TestMetadataOfOlderReleaseImpliesUniqueData(t *testing.T) {
	p, _ := setUp(t)
	k := quarantineLiveDatadir(t, p, "r1", nil, time.Now())
	writeFile(t, k.Ref.Path+".json", `{"id":"r1","ref":{"path":"/x","dev":1,"ino":`+fmt.Sprint(k.Ref.Ino)+`},"since":"2026-01-01T00:00:00Z","served":{"executed":"a:1","server_uuid":"a","source":"h:1","version":"9.7.4"}}`)
	kept, err := p.ListQuarantined()
	must(t, err)
	if len(kept) != 1 || kept[0].ServerState == nil || kept[0].UniqueDataReason() == "" {
		t.Errorf("kept %+v", kept)
	}
}

// Earlier releases wrote the metadata as root, so that mysqld's user may not read it.
func TestMetadataOwnedByRootIsReadable(t *testing.T) {
	p, _ := setUp(t)
	k := quarantineLiveDatadir(t, p, "r1", nil, time.Now())
	must(t, os.Chown(k.Ref.Path+".json", os.Geteuid(), os.Getegid()))
	if kept, err := p.ListQuarantined(); err != nil || len(kept) != 1 {
		t.Errorf("kept %+v, %v", kept, err)
	}
}

func TestPruneSparesADatadirThatIsKeptForever(t *testing.T) {
	p, _ := setUp(t)
	now, day := time.Now(), 24*time.Hour
	quarantineLiveDatadir(t, p, "r1", &ServerState{KeepForever: true}, now.Add(-30*day))
	quarantineLiveDatadir(t, p, "r2", &ServerState{}, now.Add(-20*day))
	quarantineLiveDatadir(t, p, "r3", &ServerState{}, now.Add(-10*day))
	removed, err := p.Prune(PruneLimits{Now: now, Retention: time.Hour, MinFree: func(total int64) int64 { return total }})
	must(t, err)
	if len(removed) != 1 || removed[0].ID != "r2" || !exists(p.Path("old/r1/ibdata1")) {
		t.Errorf("removed %+v", removed)
	}
}
