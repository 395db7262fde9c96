package scan

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/rows/compare"
	"resilver/healing/rows/compare/comparetest"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// saveUnexaminedDifference leaves the state of a scan that has just found row 7 to differ.
func saveUnexaminedDifference(t *testing.T, m *fakeCluster) {
	t.Helper()
	m.set.Interval, m.set.AutoRepair = 24*time.Hour, false
	m.nodes["db2"][idleTable][7] = 5000

	ctx, cancel := context.WithCancel(t.Context())
	s := m.start(ctx)
	if err := s.Begin(ctx, nil, false, "ana"); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Minute)
	cancel()
	synctest.Wait()

	if len(s.stored.Differences) != 1 {
		t.Fatalf("differences: %+v", s.stored.Differences)
	}
	d := s.stored.Differences[0]
	d.TableDiff, d.CheckedAt = model.TableDiff{TableName: d.TableName, Since: d.Since}, state.Stamp{}
	for _, table := range s.stored.Tables {
		table.VerifiedAt, table.Began, table.After = state.StampOf(time.Now()), state.Stamp{}, nil
	}
	if err := s.save(); err != nil {
		t.Fatal(err)
	}
	m.set.AutoRepair = true
}

// A replica with a known difference must not count as verified because the rows could not be counted: it would be a
// donor, and after a crash a candidate for promotion.
func TestDifferenceStaysWhileItCannotBeExamined(t *testing.T) {
	for name, c := range map[string]struct {
		disturb        func(*fakeCluster) error
		repairedWithin time.Duration
	}{
		"a query fails": {
			func(*fakeCluster) error { return errors.New("lock wait timeout") },
			recheckTransient + time.Minute,
		},
		"a row repair of another table runs": {
			func(*fakeCluster) error { return compare.ErrRebuilding },
			time.Minute,
		},
		"the row changes during every check": {
			func(m *fakeCluster) error { m.nodes["db2"][idleTable][7]++; return nil },
			recheckTransient + time.Minute,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newFakeCluster(t, 1)
				saveUnexaminedDifference(t, m)
				m.beforeChecksum = func() error { return c.disturb(m) }
				ctx, cancel := context.WithCancel(t.Context())
				defer synctest.Wait()
				defer cancel()
				s := m.start(ctx)

				for second := range 300 {
					time.Sleep(time.Second)
					if s.DataCondition() == nil || !s.EqualSince().IsZero() || s.Unrepairable() {
						t.Fatalf("after %d s: condition %v, status %+v", second, s.DataCondition(), s.Status())
					}
				}

				m.change(func(comparetest.Rows) { m.beforeChecksum = nil })
				time.Sleep(c.repairedWithin)
				synctest.Wait()
				m.requireEqual()
				if condition := s.DataCondition(); condition != nil {
					t.Errorf("after the repair: %+v", condition)
				}
			})
		})
	}
}
