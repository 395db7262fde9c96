package scan

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/rows/compare/comparetest"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

var excluded = model.SkippedTable{Table: idleTable.String(), Reason: "matches the verify.exclude pattern s.st*"}

// setExclude changes verify.exclude while the sidecar runs.
func (m *fakeCluster) setExclude(patterns ...string) {
	m.change(func(comparetest.Rows) { m.set.Exclude = patterns })
}

// TestExcludedTablesAreIgnored checks that their differences are neither repaired nor reported, whether they were
// excluded before or after being found, and that nothing waits for them after a repair. Once they are included again,
// they are compared like any other.
func TestExcludedTablesAreIgnored(t *testing.T) {
	for name, c := range map[string]struct {
		every    time.Duration
		repaired bool
		known    bool // the difference, before the table is excluded
		off      bool // nothing can be asked for then
	}{
		"compared by itself":            {every: 10 * time.Minute},
		"found before":                  {every: 10 * time.Minute, known: true},
		"found, and the primary is off": {every: 10 * time.Minute, known: true, off: true},
		"after a repair":                {repaired: true},
		"after one, found before":       {every: 10 * time.Minute, repaired: true, known: true},
	} {
		t.Run(name, func(t *testing.T) {
			withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
				m.change(func(here comparetest.Rows) {
					here[7], here[100], m.set.Interval, m.set.AutoRepair = 5000, 1, c.every, false
					delete(here, 8)
					if !c.known {
						m.set.Exclude = []string{"percona", "s.st*"}
					}
				})
				before := maps.Clone(m.nodes["db2"][idleTable])
				if c.known {
					letScansRun()
					if d := s.DataCondition(); d == nil || d.ID != state.RowsDiffer {
						t.Fatalf("nothing was found: %+v", d)
					}
				}
				m.change(func(comparetest.Rows) {
					m.set.AutoRepair, m.set.Exclude = true, []string{"percona", "s.st*"}
					if c.off {
						m.dark = "db1"
					}
					if c.repaired {
						m.writeRepairMarker()
					}
				})
				letScansRun()
				is := s.Status()
				if !slices.Equal(is.Skipped, []model.SkippedTable{excluded}) || len(is.Diffs)+len(is.Failed)+len(is.Repaired) > 0 || is.Tables != 1 || s.DataCondition() != nil {
					t.Errorf("%+v, %+v", is, s.DataCondition())
				}
				if d := s.UnverifiedRepairs(filepath.Join(m.dir, "data")); d != nil {
					t.Errorf("it is still to be compared: %+v", d)
				}
				if !maps.Equal(before, m.nodes["db2"][idleTable]) || len(m.history) > 0 {
					t.Errorf("rows were changed: %+v", m.history)
				}
				m.change(func(comparetest.Rows) { m.set.Interval, m.set.Exclude, m.dark = 10*time.Minute, nil, "" })
				letScansRun()
				m.requireEqual(100)
			})
		})
	}
}

func TestExclusionCancelsPendingRepair(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		m.change(func(here comparetest.Rows) { here[7], m.set.Interval, m.set.Exclude = 5000, 0, []string{"s"} })
		d := difference{TableDiff: model.TableDiff{TableName: idleTable}, Ranges: []model.TableRange{{TableName: idleTable, SingleChunk: true}}}
		if left, err := s.examine(t.Context(), "db1", d); left != nil || err != nil || m.nodes["db2"][idleTable][7] != 5000 {
			t.Errorf("%+v, %v", left, err)
		}
	})
}

// TestRequestForExcludedTable checks that naming the table is refused with advice, that a scan of all tables skips it,
// and that a request stops waiting for a table that becomes excluded.
func TestRequestForExcludedTable(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		m.setExclude("s.st*")
		err := s.Begin(t.Context(), []model.TableName{hotTable, idleTable}, true, "ana")
		if no, is := err.(*Refusal); !is || no.Reason != "cannot scan s.still: matches the verify.exclude pattern s.st*" || !strings.Contains(no.Hint, "resilver config verify.exclude") { //nolint:errorlint // by its contract
			t.Errorf("%v", err)
		}
		m.change(func(here comparetest.Rows) { here[7] = 5000 })
		if err := s.Begin(t.Context(), nil, true, "ana"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if is := s.Status(); is.Requested != 0 || m.nodes["db2"][idleTable][7] != 5000 {
			t.Errorf("%+v", is)
		}
		m.setExclude()
		m.change(func(comparetest.Rows) { m.dark = "db1" })
		time.Sleep(10 * time.Second)
		m.change(func(comparetest.Rows) { m.dark = "" })
		if err := s.Begin(t.Context(), []model.TableName{idleTable}, true, "ana"); err != nil {
			t.Fatal(err)
		}
		m.setExclude("s")
		time.Sleep(time.Minute)
		synctest.Wait()
		if is := s.Status(); is.Requested != 0 || len(is.Skipped) != 2 || m.nodes["db2"][idleTable][7] != 5000 {
			t.Errorf("%+v", is)
		}
	})
}

func TestExclusionAppliesAfterRestart(t *testing.T) {
	is := &persistentState{Repaired: map[string]repairedRow{}}
	is.setExclude([]string{"s.still"})
	is.setTables([]model.TableSize{{TableName: idleTable, Bytes: 7}, {TableName: hotTable, Bytes: 8}}, nil)
	for _, c := range []struct {
		exclude []string
		tables  int
	}{{[]string{"s.still"}, 1}, {nil, 2}, {[]string{}, 2}, {[]string{"s"}, 0}, {[]string{"percona"}, 2}} {
		if is.setExclude(c.exclude); len(is.Tables) != c.tables || len(is.skippedTables()) != 2-c.tables {
			t.Errorf("%q: %+v, left out %+v", c.exclude, is.Tables, is.skippedTables())
		}
	}
}
