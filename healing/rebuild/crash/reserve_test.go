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

// TestJournalWithManyBinlogsIsWrittenOnAFullDisk uses a thousand binary logs, and fills the disk once the old server
// has stopped. Every journal write of the swap and of its revert must still succeed.
func TestJournalWithManyBinlogsIsWrittenOnAFullDisk(t *testing.T) {
	testtier.Integration(t)
	h := newHarness(t, t.TempDir(), externalLogs)
	t.Cleanup(h.close)
	for i := range 1000 {
		log := filepath.Join(h.logDir, fmt.Sprintf("binlog.%06d", 2+i))
		h.must(os.WriteFile(log, nil, 0o640), os.Chown(log, h.ownerUID, h.ownerUID))
	}

	h.initialData = oldData
	h.fault = scheduledFault{diskFull, "stop.end"}
	h.runSidecar("rebuild")

	trace := fmt.Sprint(h.trace)
	if len(h.history) != 1 || h.history[0].Outcome != model.RolledBack || !slices.Contains(h.trace, "start.begin") || strings.Contains(h.output.String(), "journal.json") {
		t.Errorf("history %+v, after %.300s\n%s", h.history, trace, h.output.String())
	}
}
