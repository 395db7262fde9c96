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

// judge looks at what is left once the sidecar has nothing more to do.
func (w *harness) judge(c crashCase) {
	w.pass(fullFor)
	if w.server == nil {
		w.wrong("no server runs: %s", w.manager.said)
		return
	}
	data, err := w.kind(w.live, w.logs)
	if err != nil || data != w.server.data {
		w.wrong("%s data are live, the server runs on %s ones: %v", data, w.server.data, err)
	}
	switch s := w.server; {
	case s.open.OfflineMode, s.locked:
		w.wrong("the server on the %s data is closed to clients", data)
	case w.promoted && s.open.ReadOnly:
		w.wrong("a server that was promoted is read-only")
	case w.promoted:
	case !s.open.ReadOnly:
		w.wrong("the server on the %s data is writable", data)
	case s.source == nil || !s.open.ReceiverRunning:
		w.wrong("the server on the %s data does not replicate", data)
	}
	if w.lease != nil {
		w.wrong("the lease is held")
	}
	if err := boot.StartGuard(w.state, w.live); err != nil {
		w.wrong("the start guard: %v", err)
	}
	if _, err := os.Stat(filepath.Join(w.state, "journal.json")); err == nil {
		w.wrong("the journal is left")
	}
	if _, err := os.Stat(filepath.Join(w.state, "copy.json")); err == nil {
		w.wrong("the label of a copy is left")
	}
	if w.promoted { // a copy that somebody has taken into use is left to him
		if len(w.history) > 0 && strings.Contains(w.history[0].Error, "in offline_mode") {
			w.wrong("history calls a promoted server closed: %s", w.history[0].Error)
		}
		if w.former {
			w.judgePromoted()
		}
		return
	}
	if len(w.history) > 0 { // without one its lease has expired
		if r := w.history[0]; r.Method != "repair" && r.Method != model.MethodFlashback && (r.Outcome == success[r.Trigger]) != (data != w.began) && !r.IsDrill() {
			w.wrong("the outcome is %s, and the %s data are live: %s", r.Outcome, data, r.Error)
		}
	}
	for _, r := range w.history {
		if r.ID == w.givenUp && r.Outcome == model.Healed {
			w.wrong("a rebuild goes on that an operator was told is given up")
		}
	}
	if r := w.history; len(r) > 0 && r[0].Outcome == model.Healed && r[0].Method != "repair" && r[0].Method != model.MethodFlashback && (r[0].SchemaCheck == nil || r[0].SchemaCheck.Skipped == "") {
		w.wrong("history does not say that an older primary could not tell its tables")
	}
	if w.former && !w.rejoins() {
		w.wrong("it does not follow the primary %s: %+v", w.leads().Node, w.server.source)
	}
	w.judgeRepair(data)
	w.leftovers(c.order, data)
	w.judgeCopy(c, data)
}

// judgeCopy: whatever passes, the one copy that was finished heals the replica, as one rebuild.
func (w *harness) judgeCopy(c crashCase, data string) {
	if len(w.history) > 0 && w.history[0].CopyPending {
		w.wrong("history says that a copy waits, and none does")
	}
	finished := slices.Contains(w.path, "rehearse.end") || c.strike.by == cutOff && w.copied
	passes := slices.Contains([]faultKind{"", killed, told, rebooted, crashed, leaseLost, cutOff}, c.strike.by)
	cancelled := c.onResume == "cancel"
	if !finished || !passes || cancelled || c.turns || c.order != "rebuild" && c.order != "wait" {
		return
	}
	if copies := w.passed("stage.begin"); data != anew || copies != 1 || len(w.history) != 1 {
		w.wrong("a finished copy was thrown away: the %s data are live after %d copies, and history has %d rebuilds", data, copies, len(w.history))
	}
}

// success is the outcome of what came to its end, by its trigger.
var success = map[string]model.Result{
	state.TriggerAuto: model.Healed, state.TriggerManual: model.Healed,
	state.TriggerDrill: model.Passed, state.TriggerRollback: model.RolledBack,
}

// serving is what one more resume must leave as it is, beside the files.
func (w *harness) serving() string {
	s := fmt.Sprintf("%d boots, %d rebuilds, lease %t", w.manager.boots, len(w.history), w.lease != nil)
	if w.server != nil {
		s += fmt.Sprintf(", %+v, locked %t", w.server.open, w.server.locked)
	}
	return s
}

// leftovers: each of the data is there once, whole, and nothing else.
func (w *harness) leftovers(order, data string) {
	want := []string{data}
	if order == "rollback" || order != "wipe" && data == anew {
		want = []string{anew, old}
	}
	names := []string{"ibdata1", "binlog.000001"}
	if w.far != "" {
		names = append(names, filepath.Base(w.far))
	}
	for _, name := range names {
		var have []string
		for _, f := range w.files() {
			if filepath.Base(f) == name {
				text, err := os.ReadFile(f)
				w.check(err)
				have = append(have, dataOf(text))
			}
		}
		if slices.Sort(have); !slices.Equal(have, want) {
			w.wrong("the %s there are: %v, want %v", name, have, want)
		}
	}
	for _, f := range w.files() {
		if name := strings.TrimPrefix(f, w.base); !expected.MatchString(name) {
			w.wrong("%s is left", name)
		}
	}
}

// expected are the files that may be there when all is over.
var expected = regexp.MustCompile(`^(/state/(lock|last\.json|journal\.reserve)` +
	`|/(mysql|logs)(/\.resilver|\.resilver)/(old/[^/]+(\.json|/resilver\.(no-start|repair))|repairs/[^/]+\.sql|old/[^/]+\.archive/(manifest\.json|\d\d-binlog\.\d+))` +
	`|/far(/\.resilver/old/[^/]+)?/t\.ibd|/logs/\.resilver/old/found-[^/]+/binlog\.state` + // which a recording has put there amid a swap
	`|/(mysql|logs)((/\.resilver|\.resilver)/old/[^/]+)?/(ibdata1|rows|resilver\.repair|mysql\.ibd|gtids|source|auto\.cnf|binlog\.\d+|binlog\.index))$`)

// files are all that there are.
func (w *harness) files() (out []string) {
	w.check(filepath.WalkDir(w.base, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			out = append(out, path)
		}
		return err
	}))
	return out
}

func (w *harness) logger() *slog.Logger { return slog.New(slog.NewTextHandler(&w.said, nil)) }

// tree lists all files with owner and contents.
func (w *harness) tree() (out []string) {
	w.check(filepath.WalkDir(w.base, func(path string, d fs.DirEntry, err error) error {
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
		out = append(out, fmt.Sprintf("%s %d %s %.50q", strings.TrimPrefix(path, w.base), st.Uid, info.Mode(), strings.TrimRight(string(text), "\x00 \n")))
		return err
	}))
	return out
}

// passed is how often a point was.
func (w *harness) passed(point string) int {
	return len(slices.DeleteFunc(slices.Clone(w.path), func(p string) bool { return p != point }))
}
