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

// checkFinalState looks at what is left once the sidecar has nothing more to do.
func (h *harness) checkFinalState(c crashCase) {
	h.advanceClock(faultDuration)
	if h.server == nil {
		h.violationf("no server runs: %s", h.manager.lastError)
		return
	}
	data, err := h.dataVersion(h.liveDir, h.logDir)
	if err != nil || data != h.server.data {
		h.violationf("%s data are live, the server runs on %s ones: %v", data, h.server.data, err)
	}
	switch s := h.server; {
	case s.access.OfflineMode, s.readLocked:
		h.violationf("the server on the %s data is closed to clients", data)
	case h.promoted && s.access.ReadOnly:
		h.violationf("a server that was promoted is read-only")
	case h.promoted:
	case !s.access.ReadOnly:
		h.violationf("the server on the %s data is writable", data)
	case s.source == nil || !s.access.ReceiverRunning:
		h.violationf("the server on the %s data does not replicate", data)
	}
	if h.lease != nil {
		h.violationf("the lease is held")
	}
	if err := boot.StartGuard(h.stateDir, h.liveDir); err != nil {
		h.violationf("the start guard: %v", err)
	}
	if _, err := os.Stat(filepath.Join(h.stateDir, "journal.json")); err == nil {
		h.violationf("the journal is left")
	}
	if _, err := os.Stat(filepath.Join(h.stateDir, "copy.json")); err == nil {
		h.violationf("the label of a copy is left")
	}
	if h.promoted { // a copy that somebody has taken into use is left to him
		if len(h.history) > 0 && strings.Contains(h.history[0].Error, "in offline_mode") {
			h.violationf("history calls a promoted server closed: %s", h.history[0].Error)
		}
		if h.formerPrimary {
			h.checkPromotedIdentity()
		}
		return
	}
	if len(h.history) > 0 { // without one its lease has expired
		if r := h.history[0]; r.Method != "repair" && r.Method != model.MethodFlashback && (r.Outcome == successOutcome[r.Trigger]) != (data != h.initialData) && !r.IsDrill() {
			h.violationf("the outcome is %s, and the %s data are live: %s", r.Outcome, data, r.Error)
		}
	}
	for _, r := range h.history {
		if r.ID == h.cancelledID && r.Outcome == model.Healed {
			h.violationf("a rebuild goes on that an operator was told is given up")
		}
	}
	if r := h.history; len(r) > 0 && r[0].Outcome == model.Healed && r[0].Method != "repair" && r[0].Method != model.MethodFlashback && (r[0].SchemaCheck == nil || r[0].SchemaCheck.Skipped == "") {
		h.violationf("history does not say that an older primary could not tell its tables")
	}
	if h.formerPrimary && !h.replicatesFromPrimary() {
		h.violationf("it does not follow the primary %s: %+v", h.primaryRecord().Node, h.server.source)
	}
	h.checkRepairResult(data)
	h.checkRemainingFiles(c.order, data)
	h.checkCloneWasUsed(c, data)
}

// checkCloneWasUsed: whatever passes, the one copy that was finished heals the replica, as one rebuild.
func (h *harness) checkCloneWasUsed(c crashCase, data string) {
	if len(h.history) > 0 && h.history[0].CopyPending {
		h.violationf("history says that a copy waits, and none does")
	}
	finished := slices.Contains(h.trace, "rehearse.end") || c.fault.kind == partitioned && h.clonedBeforePartition
	passes := slices.Contains([]faultKind{"", sidecarKilled, sidecarShutDown, hostRebooted, mysqldKilled, leaseLost, partitioned}, c.fault.kind)
	cancelled := c.onResume == "cancel"
	if !finished || !passes || cancelled || c.reverts || c.order != "rebuild" && c.order != "wait" {
		return
	}
	if copies := h.timesPassed("stage.begin"); data != newData || copies != 1 || len(h.history) != 1 {
		h.violationf("a finished copy was thrown away: the %s data are live after %d copies, and history has %d rebuilds", data, copies, len(h.history))
	}
}

// successOutcome is the outcome of what came to its end, by its trigger.
var successOutcome = map[string]model.Result{
	state.TriggerAuto: model.Healed, state.TriggerManual: model.Healed,
	state.TriggerDrill: model.Passed, state.TriggerRollback: model.RolledBack,
}

// serviceState is what one more resume must leave as it is, beside the files.
func (h *harness) serviceState() string {
	s := fmt.Sprintf("%d boots, %d rebuilds, lease %t", h.manager.boots, len(h.history), h.lease != nil)
	if h.server != nil {
		s += fmt.Sprintf(", %+v, locked %t", h.server.access, h.server.readLocked)
	}
	return s
}

// checkRemainingFiles: each of the data is there once, whole, and nothing else.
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
		var have []string
		for _, f := range h.listFiles() {
			if filepath.Base(f) == name {
				text, err := os.ReadFile(f)
				h.must(err)
				have = append(have, dataVersionOf(text))
			}
		}
		if slices.Sort(have); !slices.Equal(have, want) {
			h.violationf("the %s there are: %v, want %v", name, have, want)
		}
	}
	for _, f := range h.listFiles() {
		if name := strings.TrimPrefix(f, h.baseDir); !allowedFiles.MatchString(name) {
			h.violationf("%s is left", name)
		}
	}
}

// allowedFiles are the files that may be there when all is over.
var allowedFiles = regexp.MustCompile(`^(/state/(lock|last\.json|journal\.reserve)` +
	`|/(mysql|logs)(/\.resilver|\.resilver)/(old/[^/]+(\.json|/resilver\.(no-start|repair))|repairs/[^/]+\.sql|old/[^/]+\.archive/(manifest\.json|\d\d-binlog\.\d+))` +
	`|/far(/\.resilver/old/[^/]+)?/t\.ibd|/logs/\.resilver/old/found-[^/]+/binlog\.state` + // which a recording has put there amid a swap
	`|/(mysql|logs)((/\.resilver|\.resilver)/old/[^/]+)?/(ibdata1|rows|resilver\.repair|mysql\.ibd|gtids|source|auto\.cnf|binlog\.\d+|binlog\.index))$`)

// listFiles are all that there are.
func (h *harness) listFiles() (out []string) {
	h.must(filepath.WalkDir(h.baseDir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			out = append(out, path)
		}
		return err
	}))
	return out
}

func (h *harness) logger() *slog.Logger { return slog.New(slog.NewTextHandler(&h.output, nil)) }

// describeFiles lists all files with owner and contents.
func (h *harness) describeFiles() (out []string) {
	h.must(filepath.WalkDir(h.baseDir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.Name() == "last.json" || d.Name() == "journal.reserve" {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		st, text := info.Sys().(*syscall.Stat_t), []byte(nil)
		if !d.IsDir() {
			text, err = os.ReadFile(path)
		}
		out = append(out, fmt.Sprintf("%s %d %s %.50q", strings.TrimPrefix(path, h.baseDir), st.Uid, info.Mode(), strings.TrimRight(string(text), "\x00 \n")))
		return err
	}))
	return out
}

// timesPassed is how often a point was.
func (h *harness) timesPassed(point string) int {
	return len(slices.DeleteFunc(slices.Clone(h.trace), func(p string) bool { return p != point }))
}
