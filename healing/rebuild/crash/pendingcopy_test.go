package crash

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rows/archive"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

// editPendingCopy changes the journal of the pending clone.
func (h *harness) editPendingCopy(change func(*journal.Journal)) {
	j, err := journal.Resume(h.stateDir)
	h.must(err)
	change(j)
	h.must(j.Save(h.stateDir, time.Now()), journal.Suspend(h.stateDir))
}

// TestUnsafePendingCloneIsDiscarded changes something while a clone is pending and no sidecar runs, so that swapping
// the clone in would lose data or undo an operator's change. The clone must be removed completely, the history must
// give the reason, and the old server must never be taken offline.
func TestUnsafePendingCloneIsDiscarded(t *testing.T) {
	testtier.Integration(t)
	for wantError, change := range map[string]func(*harness){
		"has purged binary logs":       func(h *harness) { h.purgedGTIDs = db1UUID + ":1-7" },
		"must stay free":               func(h *harness) { h.setDiskSpace(false); h.diskFullUntil = h.now.Add(time.Hour) },
		"the primary is now db3":       func(h *harness) { h.failoverAt, h.purgedGTIDs = h.now, db1UUID+":1-7" },
		"originated on its donor":      func(h *harness) { h.editPendingCopy(func(j *journal.Journal) { j.DonorPosition = nil }) },
		"does not record its GTID set": func(h *harness) { h.editPendingCopy(func(j *journal.Journal) { j.Executed = "" }) },
		"errant transactions from the donor": func(h *harness) {
			h.editPendingCopy(func(j *journal.Journal) { j.DonorPosition.Executed = db1UUID + ":1-9" })
		},
		"source is now elsewhere": func(h *harness) { h.server.source.Host = "elsewhere" },
		"preserved files changed": func(h *harness) {
			h.must(os.WriteFile(filepath.Join(h.liveDir, "auto.cnf"), []byte("[auto]\n"), 0o640))
		},
		"was changed or removed after it was archived": func(h *harness) {
			h.editPendingCopy(func(j *journal.Journal) {
				j.Record.Archive, j.Archived.Files = &model.Archive{Path: h.baseDir}, []archive.File{{Name: "01-binlog.000001"}}
			})
		},
		"binary logs were reset": func(h *harness) {
			h.must(os.WriteFile(filepath.Join(h.logDir, "binlog.000002"), []byte("\xfebin anew"), 0o640))
			h.editPendingCopy(func(j *journal.Journal) { j.ArchivedBinlog = "binlog.000002@earlier" })
		},
		"no such file": func(h *harness) { j, _ := journal.LoadPending(h.stateDir); h.must(os.RemoveAll(j.Staged.Path)) },
	} {
		for _, l := range []layout{flatLayout, mountPointExternalLogs} {
			t.Run(wantError+", "+string(l), func(t *testing.T) {
				t.Parallel()
				h := newHarnessWithPendingCopy(t, l, "waited.look")
				change(h)
				h.runToCompletion("", crashCase{})
				h.setDiskSpace(true)
				h.checkRemainingFiles("wait", oldData)
				if r := h.history[0]; len(h.history) != 1 || r.Outcome != model.Cancelled || r.CopyPending || !strings.Contains(r.Error, wantError) || h.timesPassed("stop.closing") > 0 {
					t.Errorf("history has %+v", h.history)
				}
				if len(h.violations) > 0 || t.Failed() {
					t.Errorf("%s\n%s\n%s", h.violations, h.trace, &h.output)
				}
			})
		}
	}
}

// TestPendingCloneSurvivesAFailover replaces the primary while no sidecar runs. The new primary has all transactions of
// the clone.
func TestPendingCloneSurvivesAFailover(t *testing.T) {
	testtier.Integration(t)
	h := newHarnessWithPendingCopy(t, flatLayout, "waited.look")
	h.failoverAt = h.now
	h.runToCompletion("", crashCase{})
	if len(h.history) != 1 || h.history[0].Outcome != model.Healed || h.server.source.Host != "db3" || len(h.violations) > 0 {
		t.Errorf("history has %+v, and the source is %+v\n%s\n%s", h.history, h.server.source, h.violations, &h.output)
	}
}

// TestOneCloneTakesTheServerOfflineAtMostThreeTimes checks that a sidecar that dies whenever it has taken the server
// offline does not retry for ever, and that the rebuild is charged to the budget.
func TestOneCloneTakesTheServerOfflineAtMostThreeTimes(t *testing.T) {
	testtier.Integration(t)
	h := newHarness(t, t.TempDir(), flatLayout)
	t.Cleanup(h.close)
	h.initialData = oldData
	for order, ended := "rebuild", false; !ended && h.timesPassed("stop.closed") < 9; order = "" {
		h.fault = scheduledFault{sidecarKilled, "stop.closed"}
		ended = h.runSidecar(order)
	}
	h.checkRemainingFiles("rebuild", oldData)
	if r := h.history[0]; h.timesPassed("stop.closed") != 3 || len(h.history) != 1 || r.CopyPending || r.NotAttempted || len(h.violations) > 0 {
		t.Errorf("taken offline %d times: %+v, %s", h.timesPassed("stop.closed"), h.history, h.violations)
	}
}

// newHarnessWithPendingCopy returns a harness with a pending clone, whose sidecar was killed at the given failpoint.
func newHarnessWithPendingCopy(t *testing.T, l layout, at string) *harness {
	h := newHarness(t, t.TempDir(), l)
	t.Cleanup(h.close)
	h.initialData = oldData
	h.loseLeaseAfterClone = true
	h.fault = scheduledFault{sidecarKilled, at}

	if h.runSidecar("wait") || !slices.Contains(h.trace, at) {
		t.Fatalf("no clone is pending: %+v\n%s", h.history, &h.output)
	}
	return h
}

// TestPendingCloneCanAlwaysBeCancelled cancels under a later token than the one in the clone's journal, and also after
// the datadir has been moved away. In that case nothing is removed, and the history says where the clone remains.
func TestPendingCloneCanAlwaysBeCancelled(t *testing.T) {
	testtier.Integration(t)
	for _, moved := range []bool{false, true} {
		h := newHarnessWithPendingCopy(t, flatLayout, "waited.leased")
		h.cancelPendingClone = true
		if moved {
			h.killMysqld()
			h.must(os.Rename(h.liveDir, h.liveDir+".moved"))
		}
		h.runToCompletion("", crashCase{})
		j, err := journal.LoadPending(h.stateDir)
		if r := h.history[0]; j != nil || err != nil || r.CopyPending || strings.Contains(r.Error, "the clone remains in "+h.liveDir) != moved {
			t.Errorf("moved %t: history has %+v, %v\n%s", moved, r, err, &h.output)
		}
	}
}

// TestPendingCloneUsesTheCurrentPassword checks that a replication password that comes from the configuration is read
// again before the clone is attached.
func TestPendingCloneUsesTheCurrentPassword(t *testing.T) {
	testtier.Integration(t)
	h := newHarnessWithPendingCopy(t, flatLayout, "waited.look")
	h.editPendingCopy(func(j *journal.Journal) { j.SamePassword = false })
	t.Setenv("CRASH_PASSWORD", "renewed")
	h.fault = scheduledFault{sidecarKilled, "stop.closing"}
	h.runSidecar("")
	if kept, err := os.ReadFile(mysqld.PasswordPath(h.stateDir)); string(kept) != "renewed" {
		t.Errorf("it would be attached with %q, %v", kept, err)
	}
}
