package scan

import (
	"testing"
	"time"

	"resilver/healing/rows/compare/comparetest"
)

// A row that differs in every read, but changes between them, may be one that the crash has damaged.
func TestInconclusiveComparisonVerifiesNothingAfterCrash(t *testing.T) {
	for name, primaryCrashed := range map[string]bool{"this replica": false, "the primary": true} {
		t.Run(name, func(t *testing.T) {
			withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
				letScansRun()
				crashed := time.Now()
				m.change(func(here comparetest.Rows) {
					m.crash = AfterCrash{Since: crashed, PrimaryUnverified: primaryCrashed}
					here[7]++
					m.beforeChecksum = func() error {
						here[7]++
						m.nodes["db1"][idleTable][7]--
						return nil
					}
				})
				pause(5 * time.Minute)
				if equal := s.EqualSince(); equal.After(crashed) {
					t.Errorf("the rows are said to be equal since %s, after the crash at %s", equal, crashed)
				}
				if failed := s.Status().Failed; len(failed) != 1 || failed[0].Table != idleTable.String() {
					t.Errorf("the failed tables are %+v, want %s", failed, idleTable)
				}

				m.change(func(here comparetest.Rows) {
					m.beforeChecksum = nil
					here[7] = m.nodes["db1"][idleTable][7]
				})
				pause(2 * crashRetry)
				if equal := s.EqualSince(); !equal.After(crashed) || len(s.Status().Failed) > 0 {
					t.Errorf("the table was not verified once it was idle: %+v", s.Status())
				}
			})
		})
	}
}

// crashWithBusyTable reports a crash of the replica, after which idleTable is empty on the primary and has a row on the
// replica that changes between any two reads.
func (m *fakeCluster) crashWithBusyTable(keyless bool) (crashed time.Time) {
	crashed = time.Now()
	m.change(func(comparetest.Rows) {
		m.crash = AfterCrash{Since: crashed}
		m.keyless = keyless
		m.nodes["db1"][idleTable], m.nodes["db2"][idleTable] = comparetest.Rows{}, comparetest.Rows{1: 0}
		m.beforeChecksum = func() error {
			m.nodes["db2"][idleTable][1]++
			return nil
		}
	})
	return crashed
}

// A table without a primary key is always compared as one range. If it is written constantly, it never matches.
func TestBusyTableWithoutKeyIsSkippedAfterCrash(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		letScansRun()
		crashed := m.crashWithBusyTable(true)
		pause(2 * time.Minute)

		status := s.Status()
		if !s.EqualSince().After(crashed) || len(status.Skipped) != 1 || status.Skipped[0].Reason != reasonTableBusy {
			t.Errorf("want the table skipped, and the others verified: %+v", status)
		}
	})
}

// A job queue is often empty on the primary, and is then compared as one range too.
func TestBusyEmptyTableWithKeyIsNotSkippedAfterCrash(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		letScansRun()
		crashed := m.crashWithBusyTable(false)
		pause(2 * time.Minute)

		if status := s.Status(); s.EqualSince().After(crashed) || len(status.Skipped) > 0 || len(status.Failed) != 1 {
			t.Errorf("want the table failed, and the replica unverified: %+v", status)
		}
	})
}

// During a schema change that begins on the replicas, a table cannot be compared however often it is tried.
func TestBusyTableWithOtherColumnsIsSkippedAfterCrash(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		letScansRun()
		m.change(func(comparetest.Rows) { m.altered = true })
		crashed := m.crashWithBusyTable(false)
		pause(2 * time.Minute)

		status := s.Status()
		if !s.EqualSince().After(crashed) || len(status.Skipped) != 1 || status.Skipped[0].Reason != reasonDefinitionDiffers {
			t.Errorf("want the table skipped, and the others verified: %+v", status)
		}
	})
}

// A table that was skipped after one crash may be comparable, and damaged, after the next.
func TestEarlierSkipExemptsNoTableAfterCrash(t *testing.T) {
	for name, onlyTable := range map[string]bool{"one of two tables": false, "the only table": true} {
		t.Run(name, func(t *testing.T) {
			withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
				letScansRun()
				m.crashWithBusyTable(true)
				pause(2 * time.Minute)

				crashedAgain := time.Now()
				m.change(func(comparetest.Rows) {
					m.crash = AfterCrash{Since: crashedAgain}
					m.unread = true
					if onlyTable {
						m.set.Exclude = []string{hotTable.String()}
					}
				})
				pause(5 * time.Minute)

				if status := s.Status(); s.EqualSince().After(crashedAgain) || len(status.Failed) != 1 {
					t.Errorf("want the table failed, and the replica unverified: %+v", status)
				}
			})
		})
	}
}

func TestComparisonFromBeforeAClockStepIsRepeatedAfterCrash(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		letScansRun()
		s.mu.Lock()
		for _, table := range s.stored.Tables {
			table.VerifiedAt.Time = time.Now().Add(50 * time.Second)
		}
		s.mu.Unlock()

		crashed := time.Now()
		m.change(func(here comparetest.Rows) {
			m.crash = AfterCrash{Since: crashed, PrimaryUnverified: true}
			here[7]++
		})
		pause(5 * time.Minute)
		if s.DataCondition() == nil {
			t.Errorf("the difference was not found; equal since %s", s.EqualSince())
		}
	})
}
