package historyloss

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql/binlog"
)

// rebuild gives db2 a new data directory and new binary logs.
func (s *fixture) rebuild(t *testing.T) {
	t.Helper()
	file := filepath.Join(s.datadir, "ibdata1")
	if err := os.Rename(file, file+".old"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	self := s.view.Nodes["db2"]
	self.Log = "binlog.000001@ee"
	s.view.Nodes["db2"] = self
}

func TestResetIsDetectedAfterARebuild(t *testing.T) {
	for name, executed := range map[string]string{"idle primary": modeltest.GTIDs("a:1-3"), "before the next regular comparison": modeltest.GTIDs("a:1-4")} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t)
			s.rebuild(t)
			s.checkNow(t) // sees the swap, before the new server's first probe
			s.setPrimary("db1", modeltest.UUID("u1"), executed, "", "binlog.000007@aa")
			s.comparedAt = time.Now()
			if err := s.check(t.Context()); err != nil || s.DataCondition() != nil {
				t.Fatal(err, s.DataCondition())
			}
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-5"), "", "binlog.000001@bb")
			if s.checkNow(t) == nil {
				t.Error("the reset was not noticed")
			}
		})
	}
}

// TestRelayLogsOfReplacedDataAreNoLoss checks a clone whose mysqld answers queries, but has not been probed yet.
func TestRelayLogsOfReplacedDataAreNoLoss(t *testing.T) {
	for name, restartsSidecar := range map[string]bool{"same sidecar": false, "restarted sidecar": true} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t)
			s.relayLogGTIDs, s.probedAt = modeltest.GTIDs("a:1-3"), time.Now()
			s.rebuild(t)
			if restartsSidecar {
				s.checkNow(t)
				restarted, err := New(s.opts)
				if err != nil {
					t.Fatal(err)
				}
				s.Detector = restarted
			}

			s.server.executed = modeltest.GTIDs("a:1-2")
			s.setPrimary("db3", modeltest.UUID("u3"), s.server.executed, "", "binlog.000001@bb")
			if condition := s.checkNow(t); condition != nil {
				t.Fatalf("before the first probe: %+v", condition)
			}

			s.relayLogGTIDs, s.probedAt = "", time.Time{}
			if condition := s.checkNow(t); condition != nil || s.state.Primary.Node != "db3" {
				t.Errorf("after the first probe: %+v, with the baseline %+v", condition, s.state.Primary)
			}
		})
	}
}

// loggedAt is the time of every event that writeLog writes, in seconds.
const loggedAt = 1790000000

// writeLog writes a MariaDB binary log in which transaction 0-1-1 inserts row; with a nil row the
// log is empty. It returns the server's paths.
func writeLog(t *testing.T, dir string, row []byte) map[string]string {
	t.Helper()
	log := []byte("\xfebin")
	event := func(kind byte, body []byte) {
		head := make([]byte, 19)
		binary.LittleEndian.PutUint32(head, loggedAt)
		head[4], head[5] = kind, 1
		binary.LittleEndian.PutUint32(head[9:], uint32(len(head)+len(body)))
		log = append(append(log, head...), body...)
	}
	event(15, make([]byte, 80))
	if row != nil {
		event(162, append([]byte{1}, make([]byte, 12)...)) // GTID
		event(19, make([]byte, 20))                        // table map
		event(23, append([]byte{0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff}, row...))
	}
	base := filepath.Join(dir, "binlog")
	for path, content := range map[string][]byte{base + ".000001": log, base + ".index": []byte(base + ".000001\n")} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return map[string]string{"log_bin_basename": base, "log_bin_index": base + ".index"}
}

func TestComparisonWaitsForANonEmptyBinlog(t *testing.T) {
	s, dir := newFixture(t), t.TempDir()
	s.paths, s.originScope = writeLog(t, dir, nil), historyScope{}
	s.primaryOrigin = func(gtid string) (model.TransactionOrigin, error) {
		return model.TransactionOrigin{GTID: gtid, At: 1}, nil
	}
	s.setPrimary("db1", "server-id:1", modeltest.GTIDs("a:1-3"), "", "binlog.000007@aa")
	if condition := s.checkNow(t); condition != nil {
		t.Fatalf("%+v", condition)
	}
	writeLog(t, dir, []byte("old"))
	s.originRetryAt = time.Time{}
	if s.checkNow(t) == nil {
		t.Error("the histories were not compared once the log had a transaction")
	}
}

func TestResetWithinOneSecondIsDetectedByDigest(t *testing.T) {
	for row, lost := range map[string]bool{"old": false, "new": true, "other layout": false} {
		s, dir := newFixture(t), t.TempDir()
		s.paths, s.originScope = writeLog(t, t.TempDir(), []byte("old")), historyScope{}
		primary := binlog.LogsOf(dir, writeLog(t, dir, []byte(row)), "log_bin", false)
		if !primary.OldestCreatedAt(loggedAt*1e6) || primary.OldestCreatedAt((loggedAt+1)*1e6) {
			t.Fatal("wrong creation time of the log")
		}
		s.primaryOrigin = func(gtid string) (model.TransactionOrigin, error) {
			digest, err := primary.Digest(t.Context(), gtid)
			return model.TransactionOrigin{GTID: gtid, At: loggedAt * 1e6, Digest: digest}, err
		}
		s.setPrimary("db1", "server-id:1", modeltest.GTIDs("a:1-3"), "", "binlog.000001@bb")
		if condition := s.checkNow(t); (condition != nil) != lost {
			t.Errorf("the primary inserted %q: %+v", row, condition)
		}
	}
}
