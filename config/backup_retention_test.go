package config

import (
	"testing"
	"time"
)

func TestLongestRetention(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		backup Backup
		days   time.Duration
	}{
		{Backup{Keep: 7 * day}, 7},
		{Backup{Keep: 7 * day, Schedule: "0 2 * * *"}, 8},
		{Backup{Keep: 7 * day, Schedule: "0 2 * * 1-5"}, 10},
		{Backup{Keep: 14 * day, Schedule: "0 2 * * sun", KeepWeekly: 1}, 21},
		{Backup{Keep: 7 * day, Schedule: "0 2 * * *", KeepWeekly: 4}, 35},
		{Backup{Keep: 7 * day, Schedule: "0 2 * * *", KeepWeekly: 4, KeepMonthly: 2}, 93},
	} {
		if got := c.backup.LongestRetention(time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)); got != c.days*day {
			t.Errorf("%+v: got %s", c.backup, got)
		}
	}
}
