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

// TestGTIDsReusedBeforeTheFirstCheckAreDetected: the primary's logs were reset before this sidecar first
// looked at it, and it has more transactions than ever.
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
	own, err := binlog.LogsOf(dir, paths, "log_bin", false).First(t.Context(), func(gtid string) bool { return state.LastGTIDsOf(gtid, "server-id:1") != "" })
	if err != nil || own.GTID == "" {
		t.Fatal(own, err)
	}
	for name, c := range map[string]struct {
		says  model.TransactionOrigin
		err   error
		lost  bool
		again bool // it is asked for again
	}{
		"the same":                  {model.TransactionOrigin{GTID: own.GTID, At: own.At}, nil, false, false},
		"another of that name":      {model.TransactionOrigin{GTID: own.GTID, At: own.At + 1e6}, nil, true, false},
		"it goes back less far":     {model.TransactionOrigin{GTID: "0-1-999999", At: 1}, nil, false, false},
		"it has none yet":           {model.TransactionOrigin{}, nil, false, true},
		"it does not answer":        {model.TransactionOrigin{}, errors.New("no answer"), false, true},
		"its sidecar does not know": {model.TransactionOrigin{}, model.ErrOlderRelease, false, true},
	} {
		s := newFixture(t)
		s.paths, s.originScope = paths, historyScope{}
		asked := 0
		s.primaryOrigin = func(gtid string) (model.TransactionOrigin, error) {
			if asked++; gtid != own.GTID {
				t.Errorf("%s: asked for %s", name, gtid)
			}
			return c.says, c.err
		}
		s.setPrimary("db1", "server-id:1", modeltest.GTIDs("a:1-4"), "", "binlog.000007@aa")
		d := s.checkNow(t)
		if lost := d != nil && d.ID == state.HistoryLost; lost != c.lost || asked != 1 {
			t.Errorf("%s: %+v after %d questions", name, d, asked)
		}
		s.originRetryAt = time.Time{}
		if s.checkNow(t); asked > 1 != c.again {
			t.Errorf("%s: asked %d times", name, asked)
		}
		if c.lost || c.again {
			continue
		}
		s.originRetryAt = time.Time{}
		s.setPrimary("db1", "server-id:1", modeltest.GTIDs("a:1-5"), "", "binlog.000008@ab")
		if s.checkNow(t); asked != 1 {
			t.Errorf("%s: asked again for a new log", name)
		}
		s.setPrimary("db1", "server-id:1", modeltest.GTIDs("a:1-5"), "", "binlog.000001@ac")
		if s.checkNow(t); asked != 2 {
			t.Errorf("%s: not asked again for logs that were reset", name)
		}
	}
}
