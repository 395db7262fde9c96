package crash

import (
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"resilver/healing/rebuild/boot"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// checkFinalState checks the server, the files and the history once the sidecar has nothing left to do.
func (h *harness) checkFinalState(c crashCase) {
	h.advanceClock(faultDuration)
	if h.server == nil {
		h.violationf("no server runs: %s", h.manager.lastError)
		return
	}

	data, err := h.dataVersion(h.liveDir, h.logDir)
	if err != nil || data != h.server.data {
		h.violationf("the %s data is live, but the server runs on the %s data: %v", data, h.server.data, err)
	}
	h.checkServerIsInService(data)
	h.checkRebuildIsFinalized()

	if h.promoted { // a promoted server is left as it is, even if it runs on the clone
		if len(h.history) > 0 && strings.Contains(h.history[0].Error, "in offline_mode") {
			h.violationf("the history reports a promoted server as offline: %s", h.history[0].Error)
		}
		if h.formerPrimary {
			h.checkPromotedIdentity()
		}
		return
	}

	h.checkHistory(data)
	if h.formerPrimary && !h.replicatesFromPrimary() {
		h.violationf("the server does not replicate from the primary %s: %+v", h.primaryRecord().Node, h.server.source)
	}
	h.checkRepairResult(data)
	h.checkRemainingFiles(c.order, data)
	h.checkCloneWasUsed(c, data)
}

// checkServerIsInService checks that the server accepts clients, and is writable if it was promoted and a read-only
// replica otherwise.
func (h *harness) checkServerIsInService(data string) {
	server := h.server
	switch {
	case server.access.OfflineMode, server.readLocked:
		h.violationf("the server on the %s data is offline or locked", data)
	case h.promoted:
		if server.access.ReadOnly {
			h.violationf("a server that was promoted is read-only")
		}
	case !server.access.ReadOnly:
		h.violationf("the server on the %s data is writable", data)
	case server.source == nil || !server.access.ReceiverRunning:
		h.violationf("the server on the %s data does not replicate", data)
	}
}

// checkRebuildIsFinalized checks that no lease, journal or pending clone is left, and that mysqld may restart.
func (h *harness) checkRebuildIsFinalized() {
	if h.lease != nil {
		h.violationf("the lease is still held")
	}
	if err := boot.StartGuard(h.stateDir, h.liveDir); err != nil {
		h.violationf("the start guard: %v", err)
	}
	if h.hasStateFile("journal.json") {
		h.violationf("the journal was not removed")
	}
	if h.hasStateFile("copy.json") {
		h.violationf("the journal of a pending clone was not removed")
	}
}

// hasStateFile reports whether the state directory contains the named file.
func (h *harness) hasStateFile(name string) bool {
	_, err := os.Stat(filepath.Join(h.stateDir, name))
	return err == nil
}

// checkHistory checks that the history agrees with the data that is live, and with what an operator was told.
func (h *harness) checkHistory(data string) {
	if len(h.history) == 0 {
		return // the lease expired before an outcome was reported
	}
	last := h.history[0]
	replacesData := last.Method != "repair" && last.Method != model.MethodFlashback

	succeeded := last.Outcome == successOutcome[last.Trigger]
	swapped := data != h.initialData
	if replacesData && succeeded != swapped && last.Kind().ChangesServer() {
		h.violationf("the outcome is %s, but the %s data is live: %s", last.Outcome, data, last.Error)
	}

	for _, rec := range h.history {
		if rec.ID == h.cancelledID && rec.Outcome == model.Healed {
			h.violationf("a rebuild completed although its cancel was accepted")
		}
	}
}

// checkCloneWasUsed checks that a transient fault never wastes a finished clone. That clone must heal the replica,
// and the history must show a single rebuild.
func (h *harness) checkCloneWasUsed(c crashCase, data string) {
	if len(h.history) > 0 && h.history[0].CopyPending {
		h.violationf("the history reports a pending clone, but there is none")
	}

	transientFaults := []faultKind{"", sidecarKilled, sidecarShutDown, hostRebooted, mysqldKilled, leaseLost, partitioned}
	transient := slices.Contains(transientFaults, c.fault.kind)
	finished := slices.Contains(h.trace, "rehearse.end") || c.fault.kind == partitioned && h.clonedBeforePartition
	isPlainRebuild := c.order == "rebuild" || c.order == "wait"
	if !finished || !transient || c.onResume == commandCancel || c.reverts || !isPlainRebuild {
		return
	}

	clones := h.timesPassed("stage.begin")
	if data != newData || clones != 1 || len(h.history) != 1 {
		h.violationf("a finished clone was discarded: the %s data is live after %d clones, and the history has %d rebuilds",
			data, clones, len(h.history))
	}
}

// successOutcome maps each trigger to the outcome of a rebuild that completes.
var successOutcome = map[string]model.Result{
	state.TriggerAuto:     model.Healed,
	state.TriggerManual:   model.Healed,
	state.TriggerDrill:    model.Passed,
	state.TriggerRollback: model.RolledBack,
}

// serviceState describes everything besides the files that an idle sidecar must leave unchanged.
func (h *harness) serviceState() string {
	s := fmt.Sprintf("%d boots, %d rebuilds, lease %t", h.manager.boots, len(h.history), h.lease != nil)
	if h.server != nil {
		s += fmt.Sprintf(", %+v, locked %t", h.server.access, h.server.readLocked)
	}
	return s
}

// checkRemainingFiles checks that the live data and, after a swap, the replaced data each exist exactly once and
// completely, and that no other files are left. data is the version that is live.
func (h *harness) checkRemainingFiles(order, data string) {
	want := []string{data}
	if order == "rollback" || order != "wipe" && data == newData {
		want = []string{newData, oldData}
	}
	names := []string{"ibdata1", "binlog.000001"}
	if h.externalTablespace != "" {
		names = append(names, filepath.Base(h.externalTablespace))
	}

	for _, name := range names {
		if got := h.versionsOfFile(name); !slices.Equal(got, want) {
			h.violationf("%s exists in versions %v, want %v", name, got, want)
		}
	}
	for _, path := range h.listFiles() {
		if name := strings.TrimPrefix(path, h.baseDir); !allowedFiles.MatchString(name) {
			h.violationf("%s was not removed", name)
		}
	}
}

// versionsOfFile returns the sorted data versions of all files with the given name, in any directory.
func (h *harness) versionsOfFile(name string) (versions []string) {
	for _, path := range h.listFiles() {
		if filepath.Base(path) == name {
			text, err := os.ReadFile(path)
			h.must(err)
			versions = append(versions, dataVersionOf(text))
		}
	}
	slices.Sort(versions)
	return versions
}

// allowedFiles matches the files that may remain after a rebuild.
var allowedFiles = regexp.MustCompile(`^(/state/(lock|last\.json|source\.json|journal\.reserve)` +
	`|/(mysql|logs)(/\.resilver|\.resilver)/(old/[^/]+(\.json|/resilver\.(no-start|repair))|repairs/[^/]+\.sql|old/[^/]+\.archive/(manifest\.json|\d\d-binlog\.\d+))` +
	`|/far(/\.resilver/old/[^/]+)?/t\.ibd|/logs/\.resilver/old/found-[^/]+/binlog\.state` + // some recordings add binlog.state during a swap
	`|/(mysql|logs)((/\.resilver|\.resilver)/old/[^/]+)?/(ibdata1|rows|resilver\.repair|mysql\.ibd|gtids|source|auto\.cnf|binlog\.\d+|binlog\.index))$`)

// listFiles returns the paths of all files of the simulated host.
func (h *harness) listFiles() (paths []string) {
	h.must(filepath.WalkDir(h.baseDir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			paths = append(paths, path)
		}
		return err
	}))
	return paths
}

// logger returns a logger that adds to the sidecars' output.
func (h *harness) logger() *slog.Logger { return slog.New(slog.NewTextHandler(&h.output, nil)) }

// describeFiles returns a line for each file and directory, with its owner, its mode and the start of its contents.
// It omits last.json and journal.reserve.
func (h *harness) describeFiles() (lines []string) {
	h.must(filepath.WalkDir(h.baseDir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.Name() == "last.json" || d.Name() == "journal.reserve" {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}

		var text []byte
		if !d.IsDir() {
			text, err = os.ReadFile(path)
		}

		name := strings.TrimPrefix(path, h.baseDir)
		owner := info.Sys().(*syscall.Stat_t).Uid
		contents := strings.TrimRight(string(text), "\x00 \n")
		lines = append(lines, fmt.Sprintf("%s %d %s %.50q", name, owner, info.Mode(), contents))
		return err
	}))
	return lines
}

// timesPassed returns how often the sidecars have passed a failpoint.
func (h *harness) timesPassed(point string) int {
	count := 0
	for _, entry := range h.trace {
		if entry == point {
			count++
		}
	}
	return count
}
