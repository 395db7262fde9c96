package crash

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

// TestLongListOnAFullDisk: with a thousand logs, and no room from the moment on at which the old
// server has ended, the journal still takes each note of the swap and of the way back.
func TestLongListOnAFullDisk(t *testing.T) {
	testtier.Integration(t)
	w := newWorld(t, t.TempDir(), logsAway)
	t.Cleanup(w.close)
	for i := range 1000 {
		log := filepath.Join(w.logs, fmt.Sprintf("binlog.%06d", 2+i))
		w.check(os.WriteFile(log, nil, 0o640), os.Chown(log, w.owner, w.owner))
	}
	w.began, w.strike = old, scheduledFault{diskFull, "stop.end"}
	w.run("rebuild")
	path := fmt.Sprint(w.path)
	if len(w.history) != 1 || w.history[0].Outcome != model.RolledBack || !slices.Contains(w.path, "start.begin") || strings.Contains(w.said.String(), "journal.json") {
		t.Errorf("history %+v, after %.300s\n%s", w.history, path, w.said.String())
	}
}
