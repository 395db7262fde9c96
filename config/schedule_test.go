package config

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/robfig/cron/v3"
)

func TestDrillSchedule(t *testing.T) {
	at := time.Date(2026, 7, 1, 0, 0, 0, 0, time.UTC) // a Wednesday
	for text, want := range map[string]string{
		"":                                  "",
		"30 3 * * 0":                        "2026-07-05T03:30:00Z",
		"CRON_TZ=Europe/Berlin 30 3 * * 0":  "2026-07-05T01:30:00Z",
		"TZ=Asia/Kathmandu 0 12 * * *":      "2026-07-01T06:15:00Z",
		"@weekly":                           "2026-07-05T00:00:00Z",
		"0 */6 * * *":                       "2026-07-01T06:00:00Z",
		"  0 4 1 * *  ":                     "2026-07-01T04:00:00Z",
		"CRON_TZ=America/New_York @monthly": "2026-07-01T04:00:00Z",
	} {
		p := Policy{Drill: text}
		s, err := p.DrillSchedule()
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}
		got := ""
		if s != nil {
			got = s.Next(at).UTC().Format(time.RFC3339)
		}
		if got != want {
			t.Errorf("%q comes at %s, want %s", text, got, want)
		}
	}
	for text, want := range map[string]string{
		"weekly":                    "is not a schedule",
		"30 3 * *":                  "is not a schedule",
		"61 3 * * *":                "is not a schedule",
		"CRON_TZ=Mars/Base 1 * * *": "is not a schedule",
		"CRON_TZ=UTC":               "no fields",
		"TZ=":                       "no fields",
		"@every 2h":                 "sidecar restarts",
		"* * * * *":                 "an hour apart",
		"0,30 3 * * 0":              "an hour apart",
		"0 0 30 2 *":                "never matches",
	} {
		p := Policy{Drill: text}
		if _, err := p.DrillSchedule(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func mustParseSchedule(t *testing.T, text string) *schedule {
	t.Helper()
	s, err := parseCron(text)
	if err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return s
}

func TestScheduleWhenTheClocksChange(t *testing.T) {
	for text, runs := range map[string]string{
		"CRON_TZ=Europe/Berlin 0 2 * * *":        "2027-03-27T02:00:00+01:00 2027-03-28T03:00:00+02:00 2027-03-29T02:00:00+02:00",
		"CRON_TZ=Europe/Berlin 30 2 * * *":       "2027-10-30T02:30:00+02:00 2027-10-31T02:30:00+02:00 2027-11-01T02:30:00+01:00",
		"CRON_TZ=Europe/Berlin 0 2,3 * * *":      "2027-03-27T03:00:00+01:00 2027-03-28T03:00:00+02:00 2027-03-29T02:00:00+02:00",
		"CRON_TZ=Europe/Berlin 30 * * * *":       "2027-10-31T02:30:00+02:00 2027-10-31T02:30:00+01:00 2027-10-31T03:30:00+01:00",
		"CRON_TZ=Europe/Berlin 15 * * * *":       "2027-03-28T01:15:00+01:00 2027-03-28T03:15:00+02:00",
		"CRON_TZ=America/Havana @weekly":         "2027-03-07T00:00:00-05:00 2027-03-14T01:00:00-04:00 2027-03-21T00:00:00-04:00",
		"CRON_TZ=Australia/Lord_Howe 15 2 * * *": "2027-10-02T02:15:00+10:30 2027-10-03T02:30:00+11:00 2027-10-04T02:15:00+11:00",
		"CRON_TZ=Pacific/Apia 0 12 * * *":        "2011-12-29T12:00:00-10:00 2011-12-31T00:00:00+14:00 2011-12-31T12:00:00+14:00",
	} {
		s, err := Backup{Schedule: text}.CronSchedule()
		if err != nil {
			t.Fatal(err)
		}
		var last time.Time
		for run := range strings.FieldsSeq(runs) {
			want, _ := time.Parse(time.RFC3339, run)
			if got := s.Next(last); !last.IsZero() && !got.Equal(want) {
				t.Errorf("%q after %s: got %s, want %s", text, last, got, want)
			}
			last = want
		}
	}
}

// TestScheduleAgreesWithATickingClock compares Next with a daemon that wakes every minute. For fixed hours, that runs
// whatever lies between the latest time that its clock has ever shown and the present one.
func TestScheduleAgreesWithATickingClock(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }

	for _, name := range []string{"Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "America/Santiago", "America/Havana"} {
		zone, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		shown := func(t time.Time) time.Time { return t.UTC().Add(offsetAt(t, zone)) }

		for range 60 {
			hours := pick("*", "0", "1", "2", "3", "23", "0-3", "*/2", "1,2,23")
			text := fmt.Sprintf("CRON_TZ=%s %s %s * * %s", name, pick("0", "15", "30", "59", "*/15"), hours, pick("*", "*", "0", "6", "1-6"))
			s := mustParseSchedule(t, text)
			matches := func(wall time.Time) bool {
				return s.fields.Minute>>wall.Minute()&(s.fields.Hour>>wall.Hour())&(s.fields.Dow>>wall.Weekday())&1 == 1
			}

			_, change := time.Date(2026+random.IntN(4), time.Month(1+6*random.IntN(2)), 15, 0, 0, 0, 0, zone).ZoneBounds()
			start := change.Add(-36 * time.Hour)
			last, latestShown := start, shown(start)
			for now := start.Add(time.Minute); now.Before(change.Add(8 * 24 * time.Hour)); now = now.Add(time.Minute) {
				due := false
				for latestShown.Before(shown(now)) {
					latestShown = latestShown.Add(time.Minute)
					due = due || matches(latestShown)
				}
				if hours == "*" {
					due = matches(shown(now))
				}
				if !due {
					continue
				}

				// The schedulers recognize a slot by asking from a second before it.
				for _, after := range []time.Time{last, now.Add(-time.Second), last.Add(time.Duration(random.Int64N(int64(now.Sub(last)))))} {
					if got := s.Next(after); !got.Equal(now) {
						t.Fatalf("%q after %s: got %s, want %s", text, after, got, now)
					}
				}
				last = now
			}
			if last.Equal(start) {
				t.Fatalf("%q never ran", text)
			}
		}
	}
}

// TestCrontabSpellings also checks that a cluster-wide schedule is stored as 0.6 reads it, which is with cron.ParseStandard.
func TestCrontabSpellings(t *testing.T) {
	for text, want := range map[string]string{
		"0 2 * * 7":                         "0 2 * * 0",
		"0 2 * * 07":                        "0 2 * * 0",
		"0 2 * * 5-7":                       "0 2 * * 5,6,0",
		"0 2 * * 1-7/2":                     "0 2 * * 1,3,5,0",
		"0 2 * * 2-7/2,1":                   "0 2 * * 2,4,6,1",
		"0 2 * * Sat-Sun":                   "0 2 * * 6,0",
		"0 2 * * 7-7":                       "0 2 * * 0",
		"0 2 * January,jul Monday-FRIDAY":   "0 2 * jan,jul mon-fri",
		"CRON_TZ=\"Asia/Tokyo\"\t0 2 * * *": "CRON_TZ=Asia/Tokyo 0 2 * * *",
		"@Daily":                            "@daily",
		"0 2 * * 1/2":                       "0 2 * * 1/2",
		"0 2 * * sun-sun":                   "0 2 * * sun-sun",
		"TZ=UTC 7 7 7 7 */7":                "TZ=UTC 7 7 7 7 */7",
	} {
		got, err := NormalizeShared("policy.drill", text)
		if _, oldErr := cron.ParseStandard(got); got != want || err != nil || oldErr != nil {
			t.Errorf("%q is stored as %q, want %q: %v, %v", text, got, want, err, oldErr)
		}
	}
	for _, text := range []string{"0 2 * * 8", "0 2 * * 5-8", "0 2 * * 7-1", "0 2 * * 1-7/0", "0 2 * * 1-7/x", "0 2 * * sunny", "0 *-5 * * *", "@daily 3", "@reboot", "0 2 * * * root"} {
		if _, err := (Backup{Schedule: text}).CronSchedule(); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
