package config

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
)

const (
	cronFields = 5
	everyHour  = 1<<24 - 1
	lateSunday = 7
)

var (
	weekdayNames = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}
	fullName     = regexp.MustCompile(`(?i)\b(?:(?:sun|mon|tues|wednes|thurs|fri|satur)day|january|february|march|april|june|july|august|september|october|november|december)\b`)
	weekdayRange = regexp.MustCompile(`^(\w+)(?:-(\w+)(?:/([1-9]\d?))?)?$`)
)

// schedule is a cron expression in a time zone.
type schedule struct {
	// fields is evaluated in UTC, where no time is skipped or repeated, and so yields what the clocks in zone must show.
	fields *cron.SpecSchedule
	zone   *time.Location
	// portable is the expression in a spelling that 0.6 accepts too.
	portable string
}

// Next returns the first run after the given time, or zero if there is none within five years.
//
// A time that the clocks skip runs when the gap ends, and one that they repeat runs the first time. As in cronie, a
// schedule for every hour is exempt: it has a run in each hour that passes.
func (s *schedule) Next(after time.Time) (next time.Time) {
	lowestOffset := min(offsetAt(after.Add(-day), s.zone), offsetAt(after.Add(day), s.zone))
	for wall := s.fields.Next(after.UTC().Add(lowestOffset)); !wall.IsZero(); wall = s.fields.Next(wall) {
		runs := s.runsAt(wall)
		if len(runs) > 0 && !next.IsZero() && !runs[0].Before(next) { // first runs ascend, unlike repeated ones
			break
		}
		for _, run := range runs {
			if run.After(after) && (next.IsZero() || run.Before(next)) {
				next = run.In(after.Location())
			}
		}
	}
	return next
}

// runsAt returns the runs for one time of the schedule, in ascending order.
func (s *schedule) runsAt(wall time.Time) []time.Time {
	switch instants := InstantsShowing(wall, s.zone); {
	case s.fields.Hour&everyHour == everyHour:
		return instants
	case len(instants) == 0:
		return []time.Time{endOfGap(wall, s.zone)}
	default:
		return instants[:1]
	}
}

// parseCron parses five cron fields or a word such as @weekly, in UTC unless CRON_TZ=ZONE precedes them.
func parseCron(text string) (_ *schedule, err error) {
	s := &schedule{zone: time.UTC}
	words := strings.Fields(text)
	fields := words
	if len(words) > 0 {
		if variable, name, _ := strings.Cut(words[0], "="); variable == "CRON_TZ" || variable == "TZ" {
			name = strings.Trim(name, `"'`)
			if s.zone, err = time.LoadLocation(name); err != nil {
				return nil, fmt.Errorf("this host knows no time zone %s", name)
			}
			words[0], fields = variable+"="+name, words[1:]
		}
	}

	switch {
	case len(fields) == 0:
		return nil, errors.New("it has no fields after the time zone")
	case strings.HasPrefix(strings.ToLower(fields[0]), "@every"):
		return nil, errors.New("@every is not supported, because the interval would reset whenever the sidecar restarts")
	case strings.Contains(text, "*-"), strings.Contains(text, "?-"): // the library would ignore the end of the range
		return nil, errors.New("a range must begin with a number or a name")
	case len(fields) == 1:
		fields[0] = strings.ToLower(fields[0])
	case len(fields) == cronFields:
		fields[3], fields[4] = abbreviateNames(fields[3]), withSundayAsZero(abbreviateNames(fields[4]))
	}

	parsed, err := cron.ParseStandard("CRON_TZ=UTC " + strings.Join(fields, " "))
	if err != nil {
		return nil, err
	}
	s.fields, _ = parsed.(*cron.SpecSchedule) // only @every has another type
	s.portable = strings.Join(words, " ")
	return s, nil
}

func abbreviateNames(field string) string {
	return fullName.ReplaceAllStringFunc(field, func(name string) string { return strings.ToLower(name[:3]) })
}

// withSundayAsZero rewrites the days of the week that end in Sunday, such as 7, 5-7 or sat-sun, because the library's week
// ends at 6. It leaves errors for the library to report.
func withSundayAsZero(field string) string {
	var items []string
	for item := range strings.SplitSeq(field, ",") {
		first, last, step := -1, -1, 1
		if match := weekdayRange.FindStringSubmatch(item); match != nil {
			first, last = weekdayNumber(match[1]), weekdayNumber(cmp.Or(match[2], match[1]))
			step, _ = strconv.Atoi(cmp.Or(match[3], "1"))
		}
		if first > 0 && last == 0 {
			last = lateSunday
		}
		if first < 0 || first > last || last != lateSunday {
			items = append(items, item)
			continue
		}
		for weekday := first; weekday <= last; weekday += step {
			items = append(items, strconv.Itoa(weekday%lateSunday))
		}
	}
	return strings.Join(items, ",")
}

// weekdayNumber returns -1 for a text that is neither a number nor a day's name.
func weekdayNumber(text string) int {
	if number, err := strconv.Atoi(text); err == nil {
		return number
	}
	return slices.Index(weekdayNames, strings.ToLower(text))
}
