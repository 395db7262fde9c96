package keeper

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestUnusableStoreIsRefusedWithItsFix(t *testing.T) {
	k := New(Options{Node: "db2"})
	request := admin.RebuildRequest{Trigger: state.TriggerBackup}
	dir := t.TempDir()

	if _, err := k.CheckDestination(t.Context(), config.Backup{Store: dir}, request); err != nil {
		t.Errorf("a writable store: %v", err)
	}
	_, err := k.CheckDestination(t.Context(), config.Backup{Store: filepath.Join(dir, "missing")}, request)
	if err == nil || !strings.Contains(err.Error(), "`resilver install` on db2") {
		t.Errorf("a missing store: %v", err)
	}
}

// TestWhoCorrectsTheNewestBackup checks that a node with another local store does not deny a backup that it cannot see.
func TestWhoCorrectsTheNewestBackup(t *testing.T) {
	now := time.Now()
	taken := func(id, node string, age time.Duration) *model.StoredBackup {
		return &model.StoredBackup{ID: id, Node: node, Taken: state.StampOf(now.Add(-age))}
	}
	faulty := func(b *model.StoredBackup) *model.StoredBackup {
		b = new(*b)
		b.Faults = model.BackupFaults{{Kind: model.FaultDamaged}}
		return b
	}
	own, others := taken("b2", "db2", time.Hour), taken("b2", "db3", time.Hour)
	older, newer := taken("b1", "db2", 2*time.Hour), taken("b3", "db3", 0)

	for name, c := range map[string]struct {
		recorded, found *model.StoredBackup
		want            bool
	}{
		"no backups":                     {nil, nil, false},
		"the store is back":              {nil, older, true},
		"unchanged":                      {own, own, false},
		"its own is gone":                {own, older, true},
		"all are gone":                   {own, nil, true},
		"another node's is not here":     {others, older, false},
		"a newer one is here":            {others, newer, true},
		"it was recorded as complete":    {others, &model.StoredBackup{ID: others.ID, Incomplete: &model.EngineTables{Count: 1}}, true},
		"one that it has seen is gone":   {taken("b7", "db3", time.Hour), nil, true},
		"it has a fault":                 {others, faulty(others), true},
		"a newer one here has a fault":   {others, faulty(newer), false},
		"an older one here has none":     {faulty(others), older, true},
		"that of a removed node is lost": {taken("b2", "db9", time.Hour), older, true},
	} {
		cluster := model.ConsensusState{Members: []string{"db2", "db3"}, Backups: model.Backups{Newest: c.recorded}}
		if got := replacesNewestBackup(c.found, cluster, "db2", "b7"); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestOnlyThePrimaryWatchesABucket(t *testing.T) {
	cluster := model.ConsensusState{Primary: &state.PrimaryRecord{Node: "db1"}}
	for _, c := range []struct {
		node, store string
		want        time.Duration
	}{{"db1", "s3://backups/orders", 5 * time.Minute}, {"db2", "s3://backups/orders", time.Hour}, {"db2", "/mnt/backups", 5 * time.Minute}} {
		if got := listInterval(c.node, config.Backup{Store: c.store, ArchiveInterval: time.Minute}, cluster); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

// TestBackupsAreLimitedToConfiguredDirectories also checks that a drill needs no directory.
func TestBackupsAreLimitedToConfiguredDirectories(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dir, "weekly"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		trigger, to string
		dirs        []string
		want, no    string
	}{
		{state.TriggerDrill, "", nil, "", ""},
		{state.TriggerBackup, dir, nil, "", "backup.dirs"},
		{state.TriggerBackup, "", []string{dir}, "", "backup.store is not set"},
		{state.TriggerBackup, dir, []string{filepath.Join(dir, "weekly")}, "", "is outside the allowed directories"},
		{state.TriggerBackup, filepath.Join(dir, "weekly"), []string{dir}, filepath.Join(dir, "weekly"), ""},
	} {
		got, err := New(Options{}).CheckDestination(t.Context(), config.Backup{Dirs: c.dirs}, admin.RebuildRequest{Trigger: c.trigger, To: c.to})
		var no *admin.Error
		if got != c.want || (c.no == "") != (err == nil) || err != nil && (!errors.As(err, &no) || no.Code != admin.CodeUsage || !strings.Contains(no.Message, c.no)) {
			t.Errorf("%+v: %q, %v", c, got, err)
		}
	}
}

func TestAdviceFitsAContainer(t *testing.T) {
	k := New(Options{Node: "db1", Origin: config.Origin{File: "/run/resilver/resilver.yaml", InContainer: true}})
	for want, c := range map[string]struct{ store, to string }{
		"set RESILVER_BACKUP_STORE": {},
		"set RESILVER_BACKUP_DIRS":  {to: t.TempDir()},
		"the container of db1":      {store: filepath.Join(t.TempDir(), "missing")},
	} {
		_, err := k.CheckDestination(t.Context(), config.Backup{Store: c.store}, admin.RebuildRequest{Trigger: state.TriggerBackup, To: c.to})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "resilver install") {
			t.Errorf("got %v, want advice with %q", err, want)
		}
	}
}
