package scan

import (
	"context"
	"errors"
	"maps"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/rows/compare/comparetest"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// withScanner runs a test case while the fake cluster writes steadily.
func withScanner(t *testing.T, seed uint64, f func(t *testing.T, m *fakeCluster, s *Scanner)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, seed)
		ctx, cancel := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer cancel()
		f(t, m, m.start(ctx))
	})
}

// letScansRun waits long enough for each table to be compared several times.
func letScansRun() { time.Sleep(20 * time.Minute); synctest.Wait() }

// change calls f with db2's rows, under the lock.
func (m *fakeCluster) change(f func(here comparetest.Rows)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(m.nodes["db2"][idleTable])
}

// requireEqual checks that db2 has the primary's rows, plus the given extra rows.
func (m *fakeCluster) requireEqual(surplus ...int) {
	m.t.Helper()
	want := maps.Clone(m.nodes["db1"][idleTable])
	for _, key := range surplus {
		want[key] = m.nodes["db2"][idleTable][key]
	}
	if here := m.nodes["db2"][idleTable]; !maps.Equal(here, want) {
		m.t.Errorf("%v, want %v", here, want)
	}
}

// TestDifferencesAreRepaired checks that rows that differ only on this replica get the primary's values, that extra
// rows stay until an operator removes them, and that hot rows are never reported.
func TestDifferencesAreRepaired(t *testing.T) {
	testtier.Integration(t)
	for seed := range uint64(15) {
		withScanner(t, seed, func(t *testing.T, m *fakeCluster, s *Scanner) {
			letScansRun()
			if is := s.Status(); is.VerifiedAt.IsZero() || is.Overdue || len(is.Diffs)+len(is.Repaired)+len(m.history) > 0 || s.DataCondition() != nil {
				t.Fatalf("seed %d: nothing differs: %+v", seed, is)
			}
			m.change(func(here comparetest.Rows) {
				for range 1 + m.r.IntN(12) {
					switch key := 1 + m.r.IntN(60); m.r.IntN(2) {
					case 0:
						delete(here, key)
					default:
						here[key] = 5000 + m.r.IntN(9)
					}
				}
				here[100], here[101] = 1, 2
			})
			letScansRun()
			m.requireEqual(100, 101)
			is := s.Status()
			if len(is.Diffs) != 1 || is.Diffs[0].Extra != 2 || is.Diffs[0].Missing+is.Diffs[0].Changed != 0 || !strings.Contains(is.Diffs[0].Hint, "--remove-surplus s.still") {
				t.Fatalf("seed %d: rows that only it has: %+v", seed, is.Diffs)
			}
			if d := s.DataCondition(); d == nil || !d.ID.Is(state.ChecksumMismatch) || !s.VerifiedSince().IsZero() {
				t.Errorf("seed %d: it goes on serving, and gives no copies: %+v", seed, d)
			}
			m.change(func(here comparetest.Rows) { here[102] = 3 })
			if err := s.Begin(t.Context(), []model.TableName{idleTable}, true, "ana"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			m.requireEqual()
			letScansRun()
			if s.DataCondition() != nil || m.stopped || len(m.history) != 2 {
				t.Errorf("seed %d: afterwards: %+v, %+v", seed, s.DataCondition(), m.history)
			}
		})
	}
}

// TestUnrepairedDifferencesGiveAReason also checks that no row is changed.
func TestUnrepairedDifferencesGiveAReason(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(m *fakeCluster)
		want string
	}{
		"another replica has the same": {func(m *fakeCluster) { m.nodes["db3"][idleTable][7] = 5001 }, "also differ from the primary on db3"},
		"another one does not answer":  {func(m *fakeCluster) { m.dark = "db3" }, "db3 does not answer"},
		"nothing is repaired here":     {func(m *fakeCluster) { m.set.AutoRepair = false }, "observe"},
		"there are too many": {func(m *fakeCluster) {
			m.set.MaxRows = 3
			for key := range 10 {
				delete(m.nodes["db2"][idleTable], key+20)
			}
		}, "repair.max_rows"},
	} {
		t.Run(name, func(t *testing.T) {
			withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
				m.change(func(here comparetest.Rows) { here[7] = 5000; c.do(m) })
				before := maps.Clone(m.nodes["db2"][idleTable])
				letScansRun()
				is := s.Status()
				if len(is.Diffs) != 1 || !strings.Contains(is.Diffs[0].Reason, c.want) || is.Diffs[0].Hint == "" || !maps.Equal(before, m.nodes["db2"][idleTable]) || len(m.history) > 0 {
					t.Fatalf("%+v, %+v", is.Diffs, m.history)
				}
				if text, err := os.ReadFile(is.Diffs[0].File); err != nil || !strings.Contains(string(text), "-- rows") {
					t.Errorf("both versions are not kept: %s, %v", text, err)
				}
			})
		})
	}
}

// TestExtraRowsOnAllReplicas checks that an archive that all replicas keep does not block the repair of other rows, and
// can be removed from each.
func TestExtraRowsOnAllReplicas(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		m.change(func(here comparetest.Rows) { here[100], m.nodes["db3"][idleTable][100] = 1, 1; delete(here, 7) })
		letScansRun()
		m.requireEqual(100)
		if is := s.Status(); len(is.Diffs) != 1 || is.Diffs[0].Extra != 1 {
			t.Errorf("%+v", is.Diffs)
		}
		if err := s.Begin(t.Context(), nil, true, "ana"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		m.requireEqual()
	})
}

// TestRowsThatDifferAgainAreNotRepaired checks that they are left alone until an operator scans their table.
func TestRowsThatDifferAgainAreNotRepaired(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		for range 3 {
			m.change(func(here comparetest.Rows) { here[7] = 5000 })
			letScansRun()
		}
		is := s.Status()
		if len(is.Diffs) != 1 || !strings.Contains(is.Diffs[0].Reason, "differ again") || len(m.history) != 1 {
			t.Fatalf("%+v, %+v", is.Diffs, m.history)
		}
		if err := s.Begin(t.Context(), []model.TableName{idleTable}, false, "ana"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		m.requireEqual()
	})
}

// TestScanResumesAfterRestart checks that a new process continues from the saved position, restarts an applier that was
// left stopped, and starts from scratch on new data.
func TestScanResumesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newFakeCluster(t, 1)
		ctx, cancel := context.WithCancel(t.Context())
		s := m.start(ctx)
		letScansRun()
		before := s.Status()
		cancel()
		synctest.Wait()
		s.stored.ApplierStopped, m.stopped = true, true
		if err := s.save(); err != nil {
			t.Fatal(err)
		}
		ctx, cancel = context.WithCancel(t.Context())
		defer synctest.Wait()
		defer cancel()
		s = m.start(ctx)
		if now := s.Status(); now.VerifiedAt != before.VerifiedAt || now.Tables != 2 {
			t.Errorf("%+v, before %+v", now, before)
		}
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if m.stopped {
			t.Error("the applier stands still")
		}
		m.change(func(comparetest.Rows) { m.data = "d2" })
		if now := s.Status(); !now.VerifiedAt.IsZero() {
			t.Errorf("of other data: %+v", now)
		}
	})
}

// TestTablesThatCannotBeCompared checks that they are reported, and never count as equal.
func TestTablesThatCannotBeCompared(t *testing.T) {
	for name, mute := range map[string]func(*fakeCluster){"the primary does not report it": func(m *fakeCluster) { m.silent = true }, "it cannot be read": func(m *fakeCluster) { m.unread = true }} {
		withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
			letScansRun()
			m.change(func(comparetest.Rows) { mute(m) })
			if err := s.Begin(t.Context(), nil, false, "ana"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Minute)
			synctest.Wait()
			is := s.Status()
			if not := append(is.Skipped, is.Failed...); is.Requested != 0 || len(not) != 1 || not[0].Table != idleTable.String() {
				t.Errorf("%s: %+v", name, is)
			}
		})
	}
}

func TestUnknownTableIsRefused(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, _ *fakeCluster, s *Scanner) {
		err := s.Begin(t.Context(), []model.TableName{{Schema: "s", Table: "nope"}}, false, "ana")
		if no, is := errors.AsType[*Refusal](err); !is || !strings.Contains(no.Reason, "no such table") || no.Hint == "" || s.Status().Requested != 0 {
			t.Errorf("%v", err)
		}
	})
}

// TestTableNameCaseFollowsServer also checks that a refusal suggests the right spelling.
func TestTableNameCaseFollowsServer(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		asked := []model.TableName{{Schema: "S", Table: "Still"}}
		if no, is := errors.AsType[*Refusal](s.Begin(t.Context(), asked, true, "ana")); !is || no.Hint != "did you mean "+idleTable.String()+"?" {
			t.Errorf("where case matters: %+v", no)
		}
		m.change(func(comparetest.Rows) { m.anyCase = true })
		if err := s.Begin(t.Context(), asked, false, "ana"); err != nil {
			t.Errorf("where it does not: %v", err)
		}
	})
}

// TestProgressAndRequestsSaveConcurrently relies on the race detector. The scan saves its progress while the admin
// socket's goroutine saves an operator's request.
func TestProgressAndRequestsSaveConcurrently(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, _ *fakeCluster, s *Scanner) {
		var savers sync.WaitGroup
		for _, save := range []func() error{s.save, func() error { return s.saveProgress(nil, nil, model.Checksums{}) }} {
			savers.Go(func() {
				for range 20 {
					if err := save(); err != nil {
						t.Error(err)
					}
				}
			})
		}
		savers.Wait()
	})
}
