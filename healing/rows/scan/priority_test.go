package scan

import (
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/rows/compare/comparetest"
	"resilver/watchdog/model"
)

const manyTables = 1500

// duringLongScan runs f while a routine scan is under way that takes several more minutes. idleTable is last.
func duringLongScan(t *testing.T, f func(t *testing.T, m *fakeCluster, s *Scanner)) {
	t.Helper()
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		m.change(func(comparetest.Rows) {
			m.set.Interval = 24 * time.Hour
			for _, tables := range m.nodes {
				for i := range manyTables {
					rows := comparetest.Rows{}
					for key := 1; key <= 100; key++ {
						rows[key] = key
					}
					tables[manyTable(i)] = rows
				}
			}
		})
		pause(10 * time.Second)
		f(t, m, s)
	})
}

func manyTable(i int) model.TableName {
	return model.TableName{Schema: "s", Table: fmt.Sprintf("many_%04d", i)}
}

func pause(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func wantScanUnfinished(t *testing.T, s *Scanner) {
	t.Helper()
	if status := s.Status(); !status.VerifiedAt.IsZero() {
		t.Errorf("the routine scan has finished, so nothing overtook it: %+v", status)
	}
}

func TestRepairedTableOvertakesScan(t *testing.T) {
	duringLongScan(t, func(t *testing.T, m *fakeCluster, s *Scanner) {
		lists := locked(m, &m.lists)
		m.change(func(comparetest.Rows) { m.writeRepairMarker() })
		pause(3 * time.Second)

		if d := s.UnverifiedRepairs(filepath.Join(m.dir, "data")); d != nil {
			t.Errorf("the repaired table was not verified: %+v", d)
		}
		if locked(m, &m.lists) != lists || locked(m, &m.urgentRequests) == 0 {
			t.Errorf("%d more table lists and %d urgent requests, want none and some", m.lists-lists, m.urgentRequests)
		}
		wantScanUnfinished(t, s)

		letScansRun()
		if s.VerifiedSince().IsZero() {
			t.Errorf("the routine scan did not continue: %+v", s.Status())
		}
	})
}

// A repair can finish between two probes, so the scanner first sees a replica that is still broken.
func TestRepairedTableIsScannedOnceReplicationRuns(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		datadir := filepath.Join(m.dir, "data")
		m.change(func(comparetest.Rows) {
			m.broken = true
			m.writeRepairMarker()
		})
		pause(1500 * time.Millisecond)
		if s.UnverifiedRepairs(datadir) == nil {
			t.Fatal("the table was verified while replication was stopped")
		}

		m.change(func(comparetest.Rows) { m.broken = false })
		pause(2 * time.Second)
		if d := s.UnverifiedRepairs(datadir); d != nil {
			t.Errorf("the repaired table was not verified: %+v", d)
		}
	})
}

func TestScanAfterCrashOvertakesScan(t *testing.T) {
	duringLongScan(t, func(t *testing.T, m *fakeCluster, s *Scanner) {
		crashed := time.Now()
		m.change(func(comparetest.Rows) { m.crash = AfterCrash{Since: crashed} })
		pause(1500 * time.Millisecond)
		m.change(func(comparetest.Rows) { m.holding = &model.LeaseInfo{Holder: "db3"} })
		pause(10 * time.Second)

		if equal := s.EqualSince(); equal.Before(crashed) {
			t.Errorf("the rows are known to be equal since %s, want after %s: %+v", equal, crashed, s.Status())
		}
	})
}

func TestCrashMakesRoutineScanDue(t *testing.T) {
	const week = 7 * 24 * time.Hour
	for name, c := range map[string]struct {
		interval   time.Duration
		clockError time.Duration // when the crash was detected
		wantScan   bool
	}{
		"weekly scans":   {interval: week, wantScan: true},
		"scans disabled": {interval: 0},
		"clock set back": {interval: week, clockError: 24 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
				letScansRun()
				m.change(func(comparetest.Rows) { m.set.Interval = c.interval })
				letScansRun()

				crashed := time.Now()
				m.change(func(here comparetest.Rows) {
					delete(here, 7)
					m.crashed = crashed.Add(c.clockError)
				})
				letScansRun()

				m.change(func(here comparetest.Rows) {
					if _, repaired := here[7]; repaired != c.wantScan {
						t.Errorf("the lost row was repaired: %t, want %t", repaired, c.wantScan)
					}
				})

				verified := s.VerifiedSince()
				letScansRun()
				if again := s.VerifiedSince(); !again.Equal(verified.Time) {
					t.Errorf("the tables were scanned at %s and again at %s", verified, again)
				}
			})
		})
	}
}

func TestDifferenceIsRepairedBeforeScanContinues(t *testing.T) {
	duringLongScan(t, func(t *testing.T, m *fakeCluster, s *Scanner) {
		drifted := manyTable(100)
		m.change(func(comparetest.Rows) { delete(m.nodes["db2"][drifted], 7) })
		for locked(m, &m.history) == nil && s.Status().Todo > manyTables-400 {
			pause(time.Second)
		}

		m.change(func(comparetest.Rows) {
			if _, repaired := m.nodes["db2"][drifted][7]; !repaired {
				t.Errorf("the scan went on for 300 tables without repairing %s", drifted)
			}
		})
		wantScanUnfinished(t, s)
	})
}
