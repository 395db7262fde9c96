package config

import (
	"fmt"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
)

// minDrillInterval is the shortest time between two drills (test rebuilds) or backups, because each makes a full clone.
const minDrillInterval = time.Hour

// checkedOccurrences is how many occurrences of a schedule are checked against minDrillInterval.
const checkedOccurrences = 100

// DrillSchedule parses policy.drill, the schedule of test rebuilds, and returns nil if it is empty.
func (p *Policy) DrillSchedule() (cron.Schedule, error) { return parseSchedule(p.Drill, "drills") }

// CronSchedule parses backup.schedule, and returns nil if it is empty.
func (b Backup) CronSchedule() (cron.Schedule, error) { return parseSchedule(b.Schedule, "backups") }

// TestCronSchedule parses backup.test_schedule, and returns nil if it is empty.
func (b Backup) TestCronSchedule() (cron.Schedule, error) {
	return parseSchedule(b.TestSchedule, "restore tests")
}

// parseSchedule accepts five cron fields or a word such as @weekly, in UTC unless CRON_TZ=ZONE precedes them. It
// rejects a schedule that never matches, or that repeats within an hour. jobs names what is scheduled, for messages.
func parseSchedule(value, jobs string) (cron.Schedule, error) {
	text := strings.TrimSpace(value)
	if text == "" {
		return nil, nil
	}

	if strings.HasPrefix(text, "@every") {
		return nil, fmt.Errorf("%q is not supported, because the interval would reset whenever the sidecar restarts", text)
	}
	if !strings.HasPrefix(text, "CRON_TZ=") && !strings.HasPrefix(text, "TZ=") {
		text = "CRON_TZ=UTC " + text
	}
	if _, fields, _ := strings.Cut(text, " "); strings.TrimSpace(fields) == "" { // the parser would panic
		return nil, fmt.Errorf("%q is not a schedule: it has no fields after the time zone", value)
	}
	s, err := cron.ParseStandard(text)
	if err != nil {
		return nil, fmt.Errorf("%q is not a schedule: %w", value, err)
	}

	last := s.Next(time.Now())
	if last.IsZero() {
		return nil, fmt.Errorf("%q never matches a date", value)
	}
	for range checkedOccurrences {
		next := s.Next(last)
		if next.IsZero() {
			break
		}
		if next.Sub(last) < minDrillInterval {
			return nil, fmt.Errorf("%q repeats after %s; %s must be at least an hour apart, because each copies all the data", value, next.Sub(last), jobs)
		}
		last = next
	}
	return s, nil
}
