package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// quarantineLiveDatadir puts the live datadir into quarantine, as a rebuild does.
func quarantineLiveDatadir(t *testing.T, p StagingArea, id string, served *ServerState, begin time.Time) Quarantined {
	t.Helper()
	newDatadir(t, p.Path(NameNew), id)
	_, err := p.Quarantine(QuarantineRequest{ID: id, Old: exchangeDatadirs(t, p), ServerState: served})
	must(t, err)
	setQuarantinedSince(t, p, id, begin)
	kept, err := p.Quarantined()
	must(t, err)
	return kept[0]
}

// TestMarkForDeletionRefusesDatadirThatMayBeNeeded: whatever speaks against it, the newest old datadir
// stays as it is, and so do all others.
func TestMarkForDeletionRefusesDatadirThatMayBeNeeded(t *testing.T) {
	now := time.Now()
	day := 24 * time.Hour
	judged := func(only string) *ServerState {
		return &ServerState{Executed: "a:1-9", UniqueDataChecked: true, UniqueData: only}
	}
	for name, c := range map[string]struct {
		served *ServerState
		age    time.Duration
		spoil  func(p StagingArea, k *Quarantined)
		why    string
	}{
		"too young":            {judged(""), day - time.Minute, nil, ", less than"},
		"from the future":      {judged(""), -time.Hour, nil, ", less than"},
		"local objects":        {judged("objects that existed on no other node: a.b"), 9 * day, nil, "only copy of some data: objects that existed on no other node: a.b"},
		"of a dead server":     {nil, 9 * day, nil, "only copy"},
		"by an older resilver": {&ServerState{Executed: "a:1-9"}, 9 * day, nil, "only copy"},
		"not the newest":       {judged(""), 9 * day, func(_ StagingArea, k *Quarantined) { k.ID = "r1" }, "not the newest"},
		"another directory now": {judged(""), 9 * day, func(p StagingArea, k *Quarantined) {
			must(t, os.Rename(k.Ref.Path, p.Path("old/saved")))
			newDatadir(t, k.Ref.Path, "the operator's")
		}, "not the newest"},
		"with an archive": {judged(""), 9 * day, func(p StagingArea, k *Quarantined) {
			a, err := p.Archive(k.ID)
			must(t, err)
			shelf := openDir(t, p.Path(NameOld))
			k.Archive = &a.Ref
			must(t, writeMetadata(shelf, *k))
		}, "only copy"},
	} {
		t.Run(name, func(t *testing.T) {
			p, _ := setUp(t)
			quarantineLiveDatadir(t, p, "r1", judged(""), now.Add(-20*day))
			k := quarantineLiveDatadir(t, p, "r2", c.served, now.Add(-c.age))
			if c.spoil != nil {
				c.spoil(p, &k)
			}
			if err := p.MarkForDeletion(k, now, day); err == nil || !strings.Contains(err.Error(), c.why) {
				t.Errorf("given up: %v, want %q", err, c.why)
			}
			_, err := p.Prune(Limits{Now: now, Retention: 100 * day})
			must(t, err)
			for _, file := range []string{"old/r1/ibdata1", "old/r2/ibdata1"} {
				if !exists(p.Path(file)) {
					t.Errorf("%s is gone", file)
				}
			}
		})
	}
}

// TestPruneDeletesMarkedDatadir: and only that one, also where the process dies between
// the two, or in the middle; the one before it is the newest then.
func TestPruneDeletesMarkedDatadir(t *testing.T) {
	p, _ := setUp(t)
	now, day := time.Now(), 24*time.Hour
	quarantineLiveDatadir(t, p, "r1", &ServerState{UniqueDataChecked: true}, now.Add(-20*day))
	k := quarantineLiveDatadir(t, p, "r2", &ServerState{UniqueDataChecked: true}, now.Add(-2*day))
	must(t, p.MarkForDeletion(k, now, day))
	must(t, os.Remove(filepath.Join(k.Ref.Path, "ibdata1"))) // it died after that
	removed, err := p.Prune(Limits{Now: now, Retention: time.Hour})
	must(t, err)
	if len(removed) != 1 || removed[0].ID != "r2" || exists(k.Ref.Path) || exists(k.Ref.Path+".json") || !exists(p.Path("old/r1/ibdata1")) {
		t.Errorf("removed %+v", removed)
	}
}

// TestMetadataOfOlderReleaseImpliesUniqueData opens, and is no reason to remove anything.
func TestMetadataOfOlderReleaseImpliesUniqueData(t *testing.T) {
	p, _ := setUp(t)
	k := quarantineLiveDatadir(t, p, "r1", nil, time.Now())
	writeFile(t, k.Ref.Path+".json", `{"id":"r1","ref":{"path":"/x","dev":1,"ino":`+fmt.Sprint(k.Ref.Ino)+`},"since":"2026-01-01T00:00:00Z","served":{"executed":"a:1","server_uuid":"a","source":"h:1","version":"9.7.4"}}`)
	kept, err := p.Quarantined()
	must(t, err)
	if len(kept) != 1 || kept[0].ServerState == nil || kept[0].UniqueDataReason() == "" {
		t.Errorf("kept %+v", kept)
	}
}

// TestMetadataOwnedByRootIsReadable: earlier releases wrote it, and mysqld's user may not read it.
func TestMetadataOwnedByRootIsReadable(t *testing.T) {
	p, _ := setUp(t)
	k := quarantineLiveDatadir(t, p, "r1", nil, time.Now())
	must(t, os.Chown(k.Ref.Path+".json", os.Geteuid(), os.Getegid()))
	if kept, err := p.Quarantined(); err != nil || len(kept) != 1 {
		t.Errorf("kept %+v, %v", kept, err)
	}
}
