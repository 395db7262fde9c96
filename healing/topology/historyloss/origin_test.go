package historyloss

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

// TestGTIDsReusedBeforeTheFirstCheckAreDetected has a primary whose logs were reset before this sidecar first checked
// it, and which now has more transactions than before.
func TestGTIDsReusedBeforeTheFirstCheckAreDetected(t *testing.T) {
	dir := t.TempDir()
	log, err := os.ReadFile("../../../watchdog/mysql/rowlog/testdata/mariadb.000001")
	if err == nil {
		err = errors.Join(os.WriteFile(filepath.Join(dir, "binlog.000001"), log, 0o600),
			os.WriteFile(filepath.Join(dir, "binlog.index"), []byte(filepath.Join(dir, "binlog.000001")+"\n"), 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	paths := map[string]string{"log_bin_basename": filepath.Join(dir, "binlog"), "log_bin_index": filepath.Join(dir, "binlog.index")}
	own, err := binlog.LogsOf(dir, paths, "log_bin", false).FirstOfServer(t.Context(), func(gtid string) bool { return state.LastGTIDsOf(gtid, "server-id:1") != "" })
	if err != nil || own.GTID == "" {
		t.Fatal(own, err)
	}
	for name, c := range map[string]struct {
		origin  model.TransactionOrigin
		err     error
		lost    bool
		retries bool // the detector asks the primary again
	}{
		"the same transaction":               {model.TransactionOrigin{GTID: own.GTID, At: own.At}, nil, false, false},
		"another transaction with that GTID": {model.TransactionOrigin{GTID: own.GTID, At: own.At + 1e6}, nil, true, false},
		"the primary's logs start later":     {model.TransactionOrigin{GTID: "0-1-999999", At: 1}, nil, false, false},
		"the primary has no transaction yet": {model.TransactionOrigin{}, nil, false, true},
		"the primary does not respond":       {model.TransactionOrigin{}, errors.New("no answer"), false, true},
	} {
		s := newFixture(t)
		s.paths, s.originScope = paths, historyScope{}
		asked := 0
		s.primaryOrigin = func(gtid string) (model.TransactionOrigin, error) {
			asked++
			if gtid != own.GTID {
				t.Errorf("%s: asked for %s", name, gtid)
			}
			return c.origin, c.err
		}
		s.setPrimary("db1", "server-id:1", modeltest.GTIDs("a:1-4"), "", "binlog.000007@aa")
		condition := s.checkNow(t)
		if lost := condition != nil && condition.ID == state.HistoryLost; lost != c.lost || asked != 1 {
			t.Errorf("%s: %+v after %d questions", name, condition, asked)
		}
		s.originRetryAt = time.Time{}
		s.checkNow(t)
		if asked > 1 != c.retries {
			t.Errorf("%s: asked %d times", name, asked)
		}
		if c.lost || c.retries {
			continue
		}
		s.originRetryAt = time.Time{}
		s.setPrimary("db1", "server-id:1", modeltest.GTIDs("a:1-5"), "", "binlog.000008@ab")
		s.checkNow(t)
		if asked != 1 {
			t.Errorf("%s: asked again for a new log", name)
		}
		s.setPrimary("db1", "server-id:1", modeltest.GTIDs("a:1-5"), "", "binlog.000001@ac")
		s.checkNow(t)
		if asked != 2 {
			t.Errorf("%s: not asked again for logs that were reset", name)
		}
	}
}
