package config

import (
	"fmt"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
)

// minDrillInterval is the shortest time between two drills (test rebuilds) or backups, because each makes a full clone.
const minDrillInterval = time.Hour

// DrillSchedule parses policy.drill, the schedule of test rebuilds, and returns nil if it is empty.
func (p *Policy) DrillSchedule() (cron.Schedule, error) { return parseSchedule(p.Drill, "drills") }

// CronSchedule parses backup.schedule, and returns nil if it is empty.
func (b Backup) CronSchedule() (cron.Schedule, error) { return parseSchedule(b.Schedule, "backups") }

// Zone returns the time zone of backup.schedule, in which its weeks and months begin. The default is UTC.
func (b Backup) Zone() *time.Location {
	if s, err := parseCron(b.Schedule); err == nil {
		return s.zone
	}
	return time.UTC
}

// TestCronSchedule parses backup.test_schedule, and returns nil if it is empty.
func (b Backup) TestCronSchedule() (cron.Schedule, error) {
	return parseSchedule(b.TestSchedule, "restore tests")
}

// PortableSchedule returns a schedule in a spelling that 0.6 accepts too. It returns any other text unchanged.
func PortableSchedule(text string) string {
	if s, err := parseCron(text); err == nil {
		return s.portable
	}
	return text
}

// parseSchedule is [parseCron], but rejects a schedule that never matches, or that repeats within an hour. jobs names what
// is scheduled, for messages.
func parseSchedule(value, jobs string) (cron.Schedule, error) {
	if strings.TrimSpace(value) == "" {
		return nil, nil
	}
	s, err := parseCron(value)
	if err != nil {
		return nil, fmt.Errorf("%q is not a schedule: %w", value, err)
	}

	// The time zone is left out, so that a schedule does not become invalid shortly before the clocks change.
	first := s.fields.Next(time.Now().UTC().Truncate(time.Hour).Add(-time.Second))
	if first.IsZero() {
		return nil, fmt.Errorf("%q never matches a date", value)
	}
	if second := s.fields.Next(first); !second.IsZero() && second.Sub(first) < minDrillInterval {
		return nil, fmt.Errorf("%q repeats after %s; %s must be at least an hour apart, because each copies all the data", value, second.Sub(first), jobs)
	}
	return s, nil
}
