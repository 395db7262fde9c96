package rebuild

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/backup"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestDrillNeverGoesLive checks that neither a drill nor a backup can proceed from the test start to the swap.
func TestDrillNeverGoesLive(t *testing.T) {
	for _, trigger := range []string{state.TriggerDrill, state.TriggerBackup} {
		r := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}}}, ctx: context.Background(), log: slog.New(slog.DiscardHandler)}
		r.journal.Record.Trigger = trigger
		if err := r.commit(); !errors.Is(err, errDrillNeverSwaps) || r.committed {
			t.Errorf("%s: committed: %v, past %t", trigger, err, r.committed)
		}
		first, then := r.jobs()
		if then != nil {
			t.Errorf("%s: its copy may go live", trigger)
		}
		if kept := first.index(state.StepKeep) >= 0; kept != (trigger == state.TriggerBackup) {
			t.Errorf("%s: the copy is kept: %t", trigger, kept)
		}
		r.recordOutcome(nil)
		if r.journal.Record.Outcome != model.Passed {
			t.Errorf("%s: outcome %s", trigger, r.journal.Record.Outcome)
		}
	}
}

// viewFuncCluster is a cluster whose view is computed by a function, so that a test can change it.
type viewFuncCluster struct {
	model.Cluster
	view func() state.View
}

func (s viewFuncCluster) View() state.View { return s.view() }

// TestDrillYieldsToAReplicaThatNeedsTheLease also checks that a replica that only briefly looks broken does not cancel
// the drill.
func TestDrillYieldsToAReplicaThatNeedsTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var class atomic.Value
		class.Store(state.ClassHealthy)
		view := func() state.View {
			return state.View{Self: "db2", Nodes: map[string]state.NodeView{
				"db2": {Report: state.Report{Node: "db2", Class: state.ClassHealthy, Reachable: true}, Alive: true},
				"db3": {Report: state.Report{Node: "db3", Class: class.Load().(state.Class)}, Alive: true},
			}}
		}
		r := &Rebuild{opts: &Options{Options: preflight.Options{Policy: testPolicy}, Cluster: viewFuncCluster{view: view}}, log: slog.New(slog.DiscardHandler)}
		ctx, cancel := context.WithCancelCause(t.Context())
		go r.watchDrillBlockers(ctx, cancel)
		wait := func(d time.Duration) { time.Sleep(d); synctest.Wait() }
		wait(time.Hour)
		class.Store(state.ClassDivergent)
		wait(drillBlockerGrace - time.Second)
		class.Store(state.ClassHealthy)
		wait(time.Hour)
		if ctx.Err() != nil {
			t.Fatalf("the drill was cancelled: %v", context.Cause(ctx))
		}
		class.Store(state.ClassPurged)
		wait(drillBlockerGrace + 3*time.Second)
		if err := context.Cause(ctx); !errors.Is(err, errCancelled) || !strings.Contains(err.Error(), "db3 is purged") {
			t.Errorf("the drill continues although a replica needs the lease: %v", err)
		}
	})
}

// TestBrokenBackupDirDoesNotBlockCleanup checks that cleanup succeeds whatever has happened to the backup directory,
// and logs what it leaves there.
func TestBrokenBackupDirDoesNotBlockCleanup(t *testing.T) {
	for name, damage := range map[string]func(backupDir string) error{
		"nothing left": func(backupDir string) error { return os.RemoveAll(filepath.Join(backupDir, ".resilver-r1")) },
		"partial backup replaced by a file": func(backupDir string) error {
			path := filepath.Join(backupDir, ".resilver-r1")
			if err := os.RemoveAll(path); err != nil {
				return err
			}
			return os.WriteFile(path, nil, 0o600)
		},
		"directory replaced by a file": func(backupDir string) error {
			if err := os.RemoveAll(backupDir); err != nil {
				return err
			}
			return os.WriteFile(backupDir, nil, 0o600)
		},
		"directory replaced by another": func(backupDir string) error {
			if err := os.Rename(backupDir, backupDir+"2"); err != nil {
				return err
			}
			return os.Mkdir(backupDir, 0o700)
		},
		"directory removed": os.RemoveAll,
	} {
		f := journaltest.New(t, "", false)
		backupDir := filepath.Join(filepath.Dir(f.Journal.Live.Path), "backups")
		f.Must(t, os.MkdirAll(filepath.Join(backupDir, ".resilver-r1", "data"), 0o700))
		ref, err := datadir.RefOf(backupDir)
		f.Must(t, err, damage(backupDir))
		var logged bytes.Buffer
		staging, err := datadir.StagingAreaFor(f.Journal.Live.Path, "")
		f.Must(t, err)
		r := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: f.StateDir}}}, staging: staging, log: slog.New(slog.NewTextHandler(&logged, nil)), journal: *f.Journal}
		r.journal.BackupDir = ref
		if err := r.cleanUp(t.Context()); err != nil {
			t.Errorf("%s: cleanup failed: %v", name, err)
		}
		want := name != "nothing left"
		if got := strings.Contains(logged.String(), filepath.Join(backupDir, ".resilver-r1")); got != want {
			t.Errorf("%s: logged %q", name, logged.String())
		}
	}
}

// TestImpossibleBackupIsRefusedBeforeStaging covers a backup that would be incomplete, and a target inside this node's
// own directories. This node's external tablespaces are no obstacle, because they are not part of the clone.
func TestImpossibleBackupIsRefusedBeforeStaging(t *testing.T) {
	f := journaltest.New(t, "", false)
	staging, err := datadir.StagingAreaFor(f.Journal.Live.Path, "")
	f.Must(t, err)
	outside := datadir.Ref{Path: "/backups"}
	own := []swap.ManagedDir{{HasTablespaces: true}}
	for name, c := range map[string]struct {
		j    journal.Journal
		want string
	}{
		"no obstacle":             {journal.Journal{CopyInfo: journal.CopyInfo{Request: journal.Request{BackupDir: outside}}}, ""},
		"this node's tablespaces": {journal.Journal{CopyInfo: journal.CopyInfo{Request: journal.Request{BackupDir: outside}, OldServer: journal.OldServer{ManagedDirs: own}}}, ""},
		"the donor's tablespaces": {journal.Journal{CopyInfo: journal.CopyInfo{ExternalTablespaces: []string{"/else/db/t.ibd"}, Request: journal.Request{BackupDir: outside}}}, "/else/db/t.ibd"},
		"in the datadir":          {journal.Journal{CopyInfo: journal.CopyInfo{Request: journal.Request{BackupDir: datadir.Ref{Path: staging.Live.Path + "/x"}}}}, " is inside "},
		"in the staging area":     {journal.Journal{CopyInfo: journal.CopyInfo{Request: journal.Request{BackupDir: datadir.Ref{Path: staging.Root}}}}, " is inside "},
	} {
		r := &Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: f.StateDir}}}, staging: staging, log: slog.New(slog.DiscardHandler), journal: c.j}
		r.journal.Record.Trigger = state.TriggerBackup
		err := r.checkBackupPossible()
		if c.want == "" {
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if !errors.Is(err, errCancelled) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", name, err)
		}
		f.Must(t, os.RemoveAll(staging.Root))
		if err := r.prepareStagingForBackup(t.Context()); !errors.Is(err, errCancelled) {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := os.Stat(staging.Root); err == nil {
			t.Errorf("%s: the staging area was made", name)
		}
	}
}

func TestBackupExcludesNodeFilesAndNamesTheRestoreCommand(t *testing.T) {
	r := &Rebuild{opts: &Options{Options: preflight.Options{Preserve: []string{"auto.cnf", "*.pem", "keyring"}}}}
	if got := r.backupExclusions(); !slices.Equal(got, []string{"*.pem", "auto.cnf", "keyring", "mysqld-auto.cnf*"}) {
		t.Errorf("left out: %q", got)
	}

	r.opts.DescribeServers = func(context.Context, *backup.Manifest) error { return nil }
	text, err := directoryManifest(r.newManifest(t.Context()), nil)
	if err != nil || !strings.Contains(string(text), "resilver restore . --to DIR") || !strings.Contains(string(text), "sha256sum -c") {
		t.Errorf("%s, %v", text, err)
	}
}
