package scan

import (
	"context"
	"errors"
	"maps"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/rows/compare/comparetest"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// scanned has a case run beside the steady writes of the model.
func scanned(t *testing.T, seed uint64, f func(t *testing.T, m *fakeCluster, s *Scanner)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, seed)
		ctx, cancel := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer cancel()
		f(t, m, m.start(ctx))
	})
}

// later is long enough for each table to be compared several times.
func later() { time.Sleep(20 * time.Minute); synctest.Wait() }

// change is made to the model, whose db2 has these rows.
func (m *fakeCluster) change(f func(here comparetest.Rows)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(m.nodes["db2"][still])
}

// equal: db2 has the rows of the primary, and those that only it has.
func (m *fakeCluster) equal(surplus ...int) {
	m.t.Helper()
	want := maps.Clone(m.nodes["db1"][still])
	for _, key := range surplus {
		want[key] = m.nodes["db2"][still][key]
	}
	if here := m.nodes["db2"][still]; !maps.Equal(here, want) {
		m.t.Errorf("%v, want %v", here, want)
	}
}

// TestDifferencesAreRepaired: whatever rows this replica alone has otherwise get the
// primary's values, rows that only it has stay until an operator wants them removed, and rows
// that are written to all the time never count.
func TestDifferencesAreRepaired(t *testing.T) {
	testtier.Integration(t)
	for seed := range uint64(15) {
		scanned(t, seed, func(t *testing.T, m *fakeCluster, s *Scanner) {
			later()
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
			later()
			m.equal(100, 101)
			is := s.Status()
			if len(is.Diffs) != 1 || is.Diffs[0].Extra != 2 || is.Diffs[0].Missing+is.Diffs[0].Changed != 0 || !strings.Contains(is.Diffs[0].Hint, "--remove-surplus s.still") {
				t.Fatalf("seed %d: rows that only it has: %+v", seed, is.Diffs)
			}
			if d := s.DataCondition(); d == nil || !d.ID.Is(state.ChecksumMismatch) || !s.VerifiedSince().IsZero() {
				t.Errorf("seed %d: it goes on serving, and gives no copies: %+v", seed, d)
			}
			m.change(func(here comparetest.Rows) { here[102] = 3 })
			if err := s.Begin(t.Context(), []model.TableName{still}, true, "ana"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			m.equal()
			later()
			if s.DataCondition() != nil || m.stopped || len(m.history) != 2 {
				t.Errorf("seed %d: afterwards: %+v, %+v", seed, s.DataCondition(), m.history)
			}
		})
	}
}

// TestDifferencesThatStay: each says why, and nothing is changed.
func TestDifferencesThatStay(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(m *fakeCluster)
		want string
	}{
		"another replica has the same": {func(m *fakeCluster) { m.nodes["db3"][still][7] = 5001 }, "also differ from the primary on db3"},
		"another one does not answer":  {func(m *fakeCluster) { m.dark = "db3" }, "db3 does not answer"},
		"nothing is repaired here":     {func(m *fakeCluster) { m.set.AutoRepair = false }, "observe"},
		"there are too many": {func(m *fakeCluster) {
			m.set.MaxRows = 3
			for key := range 10 {
				delete(m.nodes["db2"][still], key+20)
			}
		}, "repair.max_rows"},
	} {
		t.Run(name, func(t *testing.T) {
			scanned(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
				m.change(func(here comparetest.Rows) { here[7] = 5000; c.do(m) })
				before := maps.Clone(m.nodes["db2"][still])
				later()
				is := s.Status()
				if len(is.Diffs) != 1 || !strings.Contains(is.Diffs[0].Reason, c.want) || is.Diffs[0].Hint == "" || !maps.Equal(before, m.nodes["db2"][still]) || len(m.history) > 0 {
					t.Fatalf("%+v, %+v", is.Diffs, m.history)
				}
				if text, err := os.ReadFile(is.Diffs[0].File); err != nil || !strings.Contains(string(text), "-- rows") {
					t.Errorf("both versions are not kept: %s, %v", text, err)
				}
			})
		})
	}
}

// TestSurplusEverywhere: who archives on all replicas has other rows repaired all the same, and
// can have the archive removed from each.
func TestSurplusEverywhere(t *testing.T) {
	scanned(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		m.change(func(here comparetest.Rows) { here[100], m.nodes["db3"][still][100] = 1, 1; delete(here, 7) })
		later()
		m.equal(100)
		if is := s.Status(); len(is.Diffs) != 1 || is.Diffs[0].Extra != 1 {
			t.Errorf("%+v", is.Diffs)
		}
		if err := s.Begin(t.Context(), nil, true, "ana"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		m.equal()
	})
}

// TestSomethingWritesHere: rows that differ again after their repair are left alone, until an
// operator asks for their table.
func TestSomethingWritesHere(t *testing.T) {
	scanned(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		for range 3 {
			m.change(func(here comparetest.Rows) { here[7] = 5000 })
			later()
		}
		is := s.Status()
		if len(is.Diffs) != 1 || !strings.Contains(is.Diffs[0].Reason, "differ again") || len(m.history) != 1 {
			t.Fatalf("%+v, %+v", is.Diffs, m.history)
		}
		if err := s.Begin(t.Context(), []model.TableName{still}, false, "ana"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		m.equal()
	})
}

// TestScanGoesOn: a later process goes on where the last one was, has an applier go on that was
// left standing, and begins anew with other data.
func TestScanGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, 1)
		ctx, cancel := context.WithCancel(t.Context())
		s := m.start(ctx)
		later()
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

// TestTablesThatCannotBeCompared: they are named, and never taken for equal.
func TestTablesThatCannotBeCompared(t *testing.T) {
	for name, mute := range map[string]func(*fakeCluster){"the primary says nothing of it": func(m *fakeCluster) { m.silent = true }, "it cannot be read": func(m *fakeCluster) { m.unread = true }} {
		scanned(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
			later()
			m.change(func(comparetest.Rows) { mute(m) })
			if err := s.Begin(t.Context(), nil, false, "ana"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Minute)
			synctest.Wait()
			is := s.Status()
			if not := append(is.Skipped, is.Failed...); is.Requested != 0 || len(not) != 1 || not[0].Table != still.String() {
				t.Errorf("%s: %+v", name, is)
			}
		})
	}
}

// TestWhatIsAskedFor: an unknown table is refused with its reason.
func TestWhatIsAskedFor(t *testing.T) {
	scanned(t, 1, func(t *testing.T, _ *fakeCluster, s *Scanner) {
		err := s.Begin(t.Context(), []model.TableName{{Schema: "s", Table: "nope"}}, false, "ana")
		if no, is := errors.AsType[*Refusal](err); !is || !strings.Contains(no.Reason, "no such table") || no.Hint == "" || s.Status().Requested != 0 {
			t.Errorf("%v", err)
		}
	})
}

// TestCaseOfNames: it matters where it does to the server, and the refusal names the table then.
func TestCaseOfNames(t *testing.T) {
	scanned(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		asked := []model.TableName{{Schema: "S", Table: "Still"}}
		if no, is := errors.AsType[*Refusal](s.Begin(t.Context(), asked, true, "ana")); !is || no.Hint != "did you mean "+still.String()+"?" {
			t.Errorf("where case matters: %+v", no)
		}
		m.change(func(comparetest.Rows) { m.anyCase = true })
		if err := s.Begin(t.Context(), asked, false, "ana"); err != nil {
			t.Errorf("where it does not: %v", err)
		}
	})
}
