package cli

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/config"
)

const (
	zonedLayout  = time.DateTime + " MST"
	timeExamples = `"2027-01-01 14:03:05", "2027-01-01 14:03 UTC", "yesterday 14:03" or "10 minutes ago"`
)

var (
	// clockPattern splits a text into what precedes the time of day, its hour, minute, second and AM or PM, and the rest.
	clockPattern = regexp.MustCompile(`(?i)^(?:(.*?)(?:T|\s+))?(\d{1,2}):(\d\d)(?::(\d\d)(?:[.,]\d+)?)?(?:\s*([ap]m)\b)?(.*)$`)
	// echoPattern matches the output of [timeText], and captures its time in UTC.
	echoPattern    = regexp.MustCompile(`^.+ \((.+ UTC)\)$`)
	offsetPattern  = regexp.MustCompile(`(?i)^(?:UTC|GMT)?([+-])(\d\d?)(?::?([0-5]\d))?$`)
	weekdayPattern = regexp.MustCompile(`(?i)^(mon|tue|wed|thu|fri|sat|sun)[a-z]*,? `)
	yearPattern    = regexp.MustCompile(`^\d{4}$`)
	unitPattern    = regexp.MustCompile(`(?i)\s*(?:(s)ec(?:ond)?|(m)in(?:ute)?|(h)(?:ou)?r|(d)ay)s?\b`)

	dateLayouts = []string{"2006-1-2", "2006/1/2", "Jan 2 2006", "2 Jan 2006", "January 2 2006", "2 January 2006"}

	errNotATime = errors.New("it is not a time such as " + timeExamples)
)

// timeText formats a time with its zone, and also in UTC.
func timeText(t time.Time) string {
	zoned, utc := t.Format(zonedLayout), t.UTC().Format(zonedLayout)
	if zoned == utc {
		return utc
	}
	return zoned + " (" + utc + ")"
}

// parsePastTime parses a time as people type it, and rounds it down to a second. The default zone is that of now. The result
// is in the zone that applied.
func parsePastTime(text string, now time.Time) (time.Time, error) {
	t, err := parseTime(strings.Join(strings.Fields(text), " "), now)
	switch {
	case err != nil:
		return t, err
	case t.After(now):
		return t, fmt.Errorf("%s is in the future, because it is now %s; check the date and the zone", timeText(t), timeText(now))
	case t.Unix() <= 0:
		return t, errNotATime
	}
	return t.Truncate(time.Second), nil
}

func parseTime(text string, now time.Time) (time.Time, error) {
	if match := echoPattern.FindStringSubmatch(text); match != nil {
		text = match[1]
	}
	if unix, found := strings.CutPrefix(text, "@"); found {
		whole, _, _ := strings.Cut(unix, ".")
		seconds, err := strconv.ParseInt(whole, 10, 36)
		if err != nil {
			return now, errors.New("@ must be followed by a Unix time in seconds, such as @1798811234")
		}
		return time.Unix(seconds, 0).In(now.Location()), nil
	}
	if amount, found := strings.CutSuffix(strings.ToLower(text), " ago"); found {
		age, err := config.ParseDuration(strings.ReplaceAll(unitPattern.ReplaceAllString(amount, "$1$2$3$4"), " ", ""))
		if err != nil {
			return now, errNotATime
		}
		return now.Add(-age), nil
	}

	match := clockPattern.FindStringSubmatch(text)
	if match == nil {
		if _, err := parseDate(text, now); err == nil && text != "" {
			return now, fmt.Errorf("the time of day is missing: add it, as in %q", text+" 14:03")
		}
		return now, errNotATime
	}
	clock, err := parseClock(match[2], match[3], match[4], match[5])
	if err != nil {
		return now, err
	}

	date, zoneWords := match[1], strings.Fields(match[6])
	if last := len(zoneWords) - 1; last >= 0 && yearPattern.MatchString(zoneWords[last]) { // as `date` prints it
		date, zoneWords = date+" "+zoneWords[last], zoneWords[:last]
	}
	zone, err := parseZone(zoneWords, now.Location())
	if err != nil {
		return now, err
	}
	return zone.find(date, clock, now)
}

// parseClock returns a time of day as the time since midnight. second and half, which is AM or PM, may be empty.
func parseClock(hour, minute, second, half string) (time.Duration, error) {
	layout := "15:04:5"
	if half != "" {
		layout = "3:04:5PM"
	}
	if second == "" {
		second = "0"
	}
	t, err := time.Parse(layout, hour+":"+minute+":"+second+strings.ToUpper(half))
	if err != nil {
		return 0, errors.New("there is no such time of day")
	}
	return t.Sub(time.Date(0, 1, 1, 0, 0, 0, 0, time.UTC)), nil
}

// parseDate returns the date as midnight in UTC. The empty text is today.
func parseDate(text string, now time.Time) (time.Time, error) {
	today := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, time.UTC)
	switch strings.TrimSuffix(strings.ToLower(text), " at") {
	case "", "today":
		return today, nil
	case "yesterday":
		return today.AddDate(0, 0, -1), nil
	}

	text = strings.ReplaceAll(weekdayPattern.ReplaceAllString(text, ""), ",", "")
	for _, layout := range dateLayouts {
		if date, err := time.Parse(layout, text); err == nil {
			return date, nil
		}
	}
	// System logs omit the year.
	for _, year := range []int{now.Year(), now.Year() - 1} {
		if date, err := time.Parse("Jan 2 2006", text+" "+strconv.Itoa(year)); err == nil && !date.After(today) {
			return date, nil
		}
	}
	return today, errNotATime
}

// typedZone is the zone of a typed time.
type typedZone struct {
	*time.Location
	// abbreviation, if set, must be in effect in the Location at that time. It has no meaning elsewhere: CST is used in
	// Chicago, Havana and Shanghai.
	abbreviation string
}

// parseZone parses the words after the time of day.
func parseZone(words []string, local *time.Location) (typedZone, error) {
	if len(words) == 0 {
		return typedZone{Location: local}, nil
	}
	word := words[0]
	offset := offsetPattern.FindStringSubmatch(word)
	switch {
	case len(words) > 2, len(words) == 2 && offset == nil: // an abbreviation may follow an offset
		return typedZone{}, errNotATime
	case offset != nil:
		hours, _ := strconv.Atoi(offset[2])
		minutes, _ := strconv.Atoi(offset[3])
		seconds := (hours*60 + minutes) * 60
		if offset[1] == "-" {
			seconds = -seconds
		}
		if hours > 14 {
			return typedZone{}, fmt.Errorf("no zone has the offset %s", word)
		}
		return typedZone{Location: time.FixedZone("", seconds)}, nil
	case slices.Contains([]string{"UTC", "GMT", "Z"}, strings.ToUpper(word)):
		return typedZone{Location: time.UTC}, nil
	case strings.Contains(word, "/"):
		location, err := time.LoadLocation(word)
		if err != nil {
			return typedZone{}, fmt.Errorf("this host knows no zone %s: check its spelling and letter case, or give an offset such as +01:00", word)
		}
		return typedZone{Location: location}, nil
	}
	return typedZone{local, word}, nil
}

// find returns the instant at which the zone's clocks showed a date and a time of day. Without a date, it is the last such time.
func (z typedZone) find(date string, clock time.Duration, now time.Time) (time.Time, error) {
	day, err := parseDate(date, now.In(z.Location))
	if err != nil {
		return now, err
	}
	shown := day.Add(clock)
	instants := z.instants(shown)
	if date == "" && len(instants) > 0 && instants[0].After(now) {
		shown = shown.AddDate(0, 0, -1)
		instants = z.instants(shown)
	}
	if len(instants) == 0 {
		return now, fmt.Errorf("the clocks skipped %s for daylight saving time; give the time in UTC", shown.Format(time.DateTime))
	}

	instants = slices.DeleteFunc(instants, func(t time.Time) bool {
		name, _ := t.Zone()
		return z.abbreviation != "" && !strings.EqualFold(name, z.abbreviation)
	})
	switch len(instants) {
	case 0:
		return now, fmt.Errorf("%s was not this host's zone at that time, and abbreviations are ambiguous: "+
			"give an offset such as +01:00, a name such as Europe/Berlin, or UTC", z.abbreviation)
	case 1:
		return instants[0], nil
	}
	const layout = time.DateTime + " -07:00"
	return now, fmt.Errorf("that time occurred twice, because the clocks were set back: give %q for the first or %q for the second",
		instants[0].Format(layout), instants[1].Format(layout))
}

// instants returns when the zone's clocks showed the same as those in UTC at shown, in ascending order.
func (z typedZone) instants(shown time.Time) (instants []time.Time) {
	for _, days := range []int{-1, 1} {
		_, offset := shown.AddDate(0, 0, days).In(z.Location).Zone()
		t := shown.Add(-time.Duration(offset) * time.Second).In(z.Location)
		if _, actual := t.Zone(); actual == offset && !slices.ContainsFunc(instants, t.Equal) {
			instants = append(instants, t)
		}
	}
	return instants
}
