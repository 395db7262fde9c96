package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"resilver/config"
	"resilver/healing/backup/store"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// calendar is a store whose backups are named after the dates on which they were taken, at 02:00 UTC.
type calendar struct{ *history }

func newCalendar(t *testing.T) calendar {
	h := newHistory(t, "")
	h.data = t.TempDir()
	must(t, os.WriteFile(h.data+"/ibdata1", []byte("rows"), 0o600))
	return calendar{h}
}

func (c calendar) night(date string) time.Time {
	t, err := time.Parse(time.DateOnly, date)
	must(c.t, err)
	return t.Add(2 * time.Hour)
}

func (c calendar) take(dates string, changes ...func(*Manifest)) {
	for date := range strings.FieldsSeq(dates) {
		m := scheduled(date, 0)
		m.Taken = state.StampOf(c.night(date))
		for _, change := range changes {
			change(&m)
		}
		c.backups[date] = save(c.t, c.Repository, c.data, m)
	}
}

// maintain does what a node with these settings and a window of a day does after a backup.
func (c calendar) maintain(date string, cfg config.Backup) {
	c.t.Helper()
	now := c.night(date).Add(time.Hour)
	must(c.t, c.HoldPeriodic(c.t.Context(), "c1", cfg, now))
	_, err := c.Expire(c.t.Context(), "c1", day, now)
	must(c.t, err)
}

// requireDirs compares the store's directories, so that it also notices a marker that is left behind.
func (c calendar) requireDirs(want string) {
	c.t.Helper()
	entries, err := os.ReadDir(c.dir)
	must(c.t, err)
	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	if got := strings.Join(names, " "); got != want {
		c.t.Fatalf("the store has %s, want %s", got, want)
	}
}

func TestWeeksOfDailyBackups(t *testing.T) {
	dailyBackupsUntil(t, "2027-02-02").requireDirs("2027-01-01 2027-01-18 2027-01-25 2027-02-01 2027-02-02")
}

// dailyBackupsUntil leaves expiry to a node without the counts and to one with lower counts, and checks the store each day.
func dailyBackupsUntil(t *testing.T, lastDate string) calendar {
	c := newCalendar(t)
	first := c.night("2027-01-01")
	for today := first; !today.After(c.night(lastDate)); today = today.AddDate(0, 0, 1) {
		date := today.Format(time.DateOnly)
		c.take(date)
		c.maintain(date, []config.Backup{{}, {KeepWeekly: 1, KeepMonthly: 1}}[today.Day()%2])
		must(t, c.HoldPeriodic(t.Context(), "c1", config.Backup{KeepWeekly: 2, KeepMonthly: 3}, today))

		var want []string
		for d := first; !d.After(today); d = d.AddDate(0, 0, 1) {
			age := today.Sub(d)
			if age <= day || d.Weekday() == time.Monday && age < 21*day || d.Equal(first) && age < 17*day || d.Day() == 1 && today.Month()-d.Month() <= 3 {
				want = append(want, d.Format(time.DateOnly))
			}
		}
		c.requireDirs(strings.Join(want, " "))
	}
	return c
}

func TestChangedCountsShortenNoHold(t *testing.T) {
	c := newCalendar(t)
	c.take("2027-01-10 2027-01-11 2027-03-01 2027-03-02")
	for _, months := range []int{2, 6, 1, 0} {
		c.maintain("2027-03-02", config.Backup{KeepMonthly: months})
	}
	holds, err := c.backups["2027-01-10"].Holds(t.Context(), c.night("2027-03-02"))
	if err != nil || holds.Held || len(holds.Periodic) != 1 || holds.Periodic[0].Until.Format(time.DateOnly) != "2027-08-01" {
		t.Errorf("%+v, %v", holds, err)
	}

	c.maintain("2027-07-31", config.Backup{KeepMonthly: 1})
	c.requireDirs("2027-01-10 2027-03-01 2027-03-02")
	c.maintain("2027-08-01", config.Backup{KeepMonthly: 1})
	c.requireDirs("2027-03-01 2027-03-02")

	// The last backup before an outage outlives every hold.
	c.take("2030-01-01")
	c.maintain("2030-01-01", config.Backup{KeepMonthly: 1})
	c.requireDirs("2027-03-02 2030-01-01")
}

func TestPeriodsBeginInTheZoneOfTheSchedule(t *testing.T) {
	c := newCalendar(t)
	c.take("2027-01-31 2027-02-01 2027-02-02 2027-02-03 2027-02-08 2027-02-09")
	c.maintain("2027-02-09", config.Backup{KeepMonthly: 1, Schedule: "CRON_TZ=America/New_York 0 21 * * *"})
	c.requireDirs("2027-01-31 2027-02-02 2027-02-08 2027-02-09")
}

func TestTheBestBackupOfAPeriodIsKept(t *testing.T) {
	const drift, damage = model.FaultDrift, model.FaultDamaged
	for name, test := range map[string]struct {
		faults     []model.FaultKind // of January 1, 2 and 3; each is found after the holds have been written again
		incomplete []int
		months     int // of the node that finds the faults
		want       string
	}{
		"no fault":                      {nil, nil, 6, "2027-01-01"},
		"a complete one":                {nil, []int{1}, 6, "2027-01-02"},
		"all are incomplete":            {nil, []int{1, 2, 3}, 6, "2027-01-01"},
		"a fault recurs":                {[]model.FaultKind{damage, drift}, nil, 6, "2027-01-03"},
		"drift beats damage":            {[]model.FaultKind{damage, drift, damage}, nil, 6, "2027-01-02"},
		"the replacement lacks tables":  {[]model.FaultKind{drift}, []int{2, 3}, 6, "2027-01-01 2027-01-02"},
		"the replacement is kept less":  {[]model.FaultKind{drift}, nil, 3, "2027-01-01 2027-01-02"},
		"a node without the keys stays": {[]model.FaultKind{damage}, nil, 0, "2027-01-01"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCalendar(t)
			for i := 1; i <= 3; i++ {
				c.take(fmt.Sprint("2027-01-0", i), func(m *Manifest) {
					if slices.Contains(test.incomplete, i) {
						m.Incomplete = &model.EngineTables{}
					}
				})
			}
			must(t, c.HoldPeriodic(t.Context(), "c1", config.Backup{KeepMonthly: 6}, c.night("2027-01-04")))
			for i, kind := range test.faults {
				must(t, c.backups[fmt.Sprint("2027-01-0", i+1)].condemn(t.Context(), kind, "found by a test", ""))
				must(t, c.HoldPeriodic(t.Context(), "c1", config.Backup{KeepMonthly: test.months}, c.night("2027-01-04")))
			}

			c.take("2027-03-01 2027-03-02")
			c.maintain("2027-03-02", config.Backup{})
			c.requireDirs(test.want + " 2027-03-01 2027-03-02")
		})
	}
}

// coldStore lists the archives of some backups as being in cold storage.
type coldStore struct {
	store.Store
	dirs []string
}

func (s coldStore) List(ctx context.Context, r store.Range) ([]store.Object, error) {
	objects, err := s.Store.List(ctx, r)
	for i, object := range objects {
		dir, name, _ := strings.Cut(object.Name, "/")
		objects[i].IsCold = name == archiveName && slices.Contains(s.dirs, dir)
	}
	return objects, err
}

func TestAMonthlyBackupStaysInColdStorage(t *testing.T) {
	c, cfg := newCalendar(t), config.Backup{KeepMonthly: 6}
	c.take("2027-01-01 2027-01-31")
	must(t, c.backups["2027-01-31"].condemn(t.Context(), model.FaultDrift, "found by a test", ""))
	c.maintain("2027-01-31", cfg)

	c.store = coldStore{c.store, []string{"2027-01-01"}}
	c.take("2027-02-01 2027-02-02")
	c.maintain("2027-02-02", cfg)
	c.requireDirs("2027-01-01 2027-02-01 2027-02-02")
}

func TestOnlyAWholeScheduledBackupStandsForItsPeriod(t *testing.T) {
	c := newCalendar(t)
	c.take("2027-01-01", func(m *Manifest) { m.Scheduled = false })
	c.take("2027-01-02", func(m *Manifest) { m.ClusterID = "c2" })
	c.take("2027-01-03 2027-01-04 2027-01-05 2027-03-01 2027-03-02")
	must(t, os.Truncate(c.dir+"/2027-01-03/"+archiveName, 1))
	c.maintain("2027-03-02", config.Backup{KeepMonthly: 6})
	c.requireDirs("2027-01-01 2027-01-02 2027-01-04 2027-03-01 2027-03-02")
}

func TestCrashWhileAHoldMoves(t *testing.T) {
	cfg := config.Backup{KeepMonthly: 6}
	for step, done := 1, false; !done; step++ {
		c := newCalendar(t)
		c.take("2027-01-01 2027-01-02 2027-03-01 2027-03-02")
		now := c.night("2027-03-02")
		must(t, c.HoldPeriodic(t.Context(), "c1", cfg, now))
		must(t, c.backups["2027-01-01"].condemn(t.Context(), model.FaultDrift, "found by a test", ""))

		crashing := &Repository{memory: &memory{}, store: &hookedStore{Store: c.store, before: func(count int) error { return crashed(count - step) }}}
		done = crashing.HoldPeriodic(t.Context(), "c1", cfg, now) == nil
		c.maintain("2027-03-02", config.Backup{})
		if left := listed(t, c.Repository); !strings.Contains(left, "2027-01-") {
			t.Fatalf("a crash at step %d leaves %s", step, left)
		}
	}
}

func TestAMonthlyBackupKeepsNoSegmentsAndIsReadBack(t *testing.T) {
	onBothEngines(t, func(t *testing.T, mariaDB bool) {
		r := newStore(t)
		h := standardTimeline(t, r, mariaDB)
		secondTimeline(t, r, mariaDB)
		must(t, r.HoldPeriodic(t.Context(), h.ClusterID, config.Backup{KeepMonthly: 1}, at(200)))
		must(t, h.expire(r, 63))
		if first, left := h.reload().first, listed(t, r); first != 6 || left != "b4 b3 b2 b1" {
			t.Errorf("the first segment is %d; the backups are %s", first, left)
		}
		if w, err := h.reload().Window(t.Context(), model.BackupEvidence{}); err != nil || w.Broken != nil || w.Oldest().ID != "b2" {
			t.Errorf("the window: %+v, %v", w, err)
		}

		toggleBit(t, h.archivePath("b1"))
		if _, err := h.newTest().ReadBack(t.Context(), "", time.Hour, nil); !errors.Is(err, ErrDamaged) {
			t.Errorf("the restore test: %v", err)
		}
	})
}
