package config

import (
	"fmt"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
)

// minDrillInterval is the shortest time between two drills (test rebuilds), because each makes a full clone.
const minDrillInterval = time.Hour

// checkedOccurrences is how many occurrences of a schedule are checked against minDrillInterval.
const checkedOccurrences = 100

// DrillSchedule parses policy.drill, the schedule of test rebuilds, and returns nil if it is empty. It accepts five
// cron fields or a word such as @weekly, in UTC unless CRON_TZ=ZONE precedes them. It rejects a schedule that never
// matches, or that repeats within an hour.
func (p *Policy) DrillSchedule() (cron.Schedule, error) {
	text := strings.TrimSpace(p.Drill)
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
		return nil, fmt.Errorf("%q is not a schedule: it has no fields after the time zone", p.Drill)
	}
	s, err := cron.ParseStandard(text)
	if err != nil {
		return nil, fmt.Errorf("%q is not a schedule: %w", p.Drill, err)
	}

	last := s.Next(time.Now())
	if last.IsZero() {
		return nil, fmt.Errorf("%q never matches a date", p.Drill)
	}
	for range checkedOccurrences {
		next := s.Next(last)
		if next.IsZero() {
			break
		}
		if next.Sub(last) < minDrillInterval {
			return nil, fmt.Errorf("%q repeats after %s; drills must be at least an hour apart, because each makes a full clone", p.Drill, next.Sub(last))
		}
		last = next
	}
	return s, nil
}
