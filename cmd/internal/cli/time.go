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
	// echoPattern splits the output of [timeText] into the local time, its zone and the time in UTC.
	echoPattern    = regexp.MustCompile(`^(.+) (\S+) \((.+ UTC)\)$`)
	unixPattern    = regexp.MustCompile(`^@\+?(\d+)(?:\.\d*)?$`)
	halfPattern    = regexp.MustCompile(`(?i)^[ap]m$`)
	weekdayPattern = regexp.MustCompile(`(?i)^(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,?$`)
	// datePattern matches the words with which a date may begin.
	datePattern = regexp.MustCompile(`(?i)^(?:\d.*|today|yesterday|(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*)$`)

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

// parseTime uses every word of text, or else returns an error.
func parseTime(text string, now time.Time) (time.Time, error) {
	if match := echoPattern.FindStringSubmatch(text); match != nil {
		return parseEcho(match[1], match[2], match[3], now)
	}
	if strings.HasPrefix(text, "@") {
		seconds, err := strconv.ParseInt(unixPattern.ReplaceAllString(text, "$1"), 10, 36)
		if err != nil {
			return now, errors.New("@ must be followed by a Unix time in seconds, such as @1798811234")
		}
		return time.Unix(seconds, 0).In(now.Location()), nil
	}
	if amount, found := strings.CutSuffix(strings.ToLower(text), " ago"); found {
		age, err := config.ParseDuration(amount)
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
	typed := typedTime{date: match[1], hour: match[2], minute: match[3], second: match[4], half: match[5]}
	if err := typed.addWords(strings.Fields(match[6])); err != nil {
		return now, err
	}
	return typed.instant(now)
}

// parseEcho parses the output of [timeText]. An operator who pastes it may have edited only one of its two times.
func parseEcho(local, zone, utc string, now time.Time) (time.Time, error) {
	t, err := parseTime(utc, now)
	if err != nil {
		return now, err
	}

	var zones []string
	for _, hours := range abbreviationHours[strings.ToUpper(zone)] {
		zones = append(zones, t.In(time.FixedZone("", int(hours*time.Hour.Seconds()))).Format("-07:00"))
	}
	for _, zone := range append(zones, zone) {
		if same, err := parseTime(local+" "+zone, now); err == nil && same.Equal(t) {
			return t, nil
		}
	}
	return now, errors.New("the time in parentheses contradicts the one before it: give only one of them")
}

// typedTime holds the parts of a time. Only hour and minute are required.
type typedTime struct {
	date                       string
	hour, minute, second, half string
	zone, secondZone           string // as in +0100 CET
}

// addWords assigns each word that follows the time of day to a part.
func (p *typedTime) addWords(words []string) error {
	for _, word := range words {
		switch {
		case halfPattern.MatchString(word):
			if p.half != "" && !strings.EqualFold(p.half, word) {
				return errNotATime
			}
			if hour, _ := strconv.Atoi(p.hour); hour <= 12 || strings.EqualFold(word, "AM") { // PM adds nothing to 14:03
				p.half = word
			}
		case weekdayPattern.MatchString(word):
			p.date = word + " " + p.date
		case datePattern.MatchString(word): // such as the year, where `date` prints it
			p.date += " " + word
		case p.zone == "":
			p.zone = word
		case p.secondZone == "" && offsetPattern.MatchString(p.zone):
			p.secondZone = word
		default:
			return errNotATime
		}
	}
	return nil
}

func (p *typedTime) instant(now time.Time) (time.Time, error) {
	clock, err := parseClock(p.hour, p.minute, p.second, p.half)
	if err != nil {
		return now, err
	}
	zone, err := parseZone(p.zone, now.Location())
	if err != nil {
		return now, err
	}
	t, err := zone.find(p.date, clock, now)
	if err == nil && p.secondZone != "" {
		err = checkSecondZone(p.secondZone, t)
	}
	return t, err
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

// parseDate returns the date as midnight in UTC. The empty text is today. A day of the week may precede it, and must be right.
func parseDate(text string, now time.Time) (time.Time, error) {
	words := strings.Fields(strings.ReplaceAll(text, ",", " "))
	if len(words) < 2 || !weekdayPattern.MatchString(words[0]) {
		return parseBareDate(strings.Join(words, " "), now)
	}

	date, err := parseBareDate(strings.Join(words[1:], " "), now)
	if err == nil && !strings.EqualFold(words[0][:3], date.Format("Mon")) {
		err = fmt.Errorf("%s is a %s: correct the date, or omit %s", date.Format(time.DateOnly), date.Weekday(), words[0])
	}
	return date, err
}

func parseBareDate(text string, now time.Time) (time.Time, error) {
	today := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, time.UTC)
	switch strings.TrimSuffix(strings.ToLower(text), " at") {
	case "", "today":
		return today, nil
	case "yesterday":
		return today.AddDate(0, 0, -1), nil
	}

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

// find returns the instant at which the zone's clocks showed a date and a time of day. Without a date, it is the last such time.
func (z typedZone) find(date string, clock time.Duration, now time.Time) (time.Time, error) {
	day, err := parseDate(date, now.In(z.Location))
	if err != nil {
		return now, err
	}
	shown := day.Add(clock)
	instants := config.InstantsShowing(shown, z.Location)
	if date == "" && len(instants) > 0 && instants[0].After(now) {
		shown = shown.AddDate(0, 0, -1)
		instants = config.InstantsShowing(shown, z.Location)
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
