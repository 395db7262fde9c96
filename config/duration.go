package config

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const hoursPerDay = 24

// withDays splits a duration such as -1d12h into its sign, its days and the rest.
var withDays = regexp.MustCompile(`^([+-]?)([0-9.]+)d([0-9.].*)?$`)

var errDuration = errors.New("not a duration")

// ParseDuration is time.ParseDuration with days of 24 hours, as in 7d or 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	if r, found := firstInvisible(text); found {
		return 0, errors.New(describeInvisible(r))
	}

	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	if _, err := strconv.ParseFloat(text, 64); err == nil {
		return 0, errors.New("a unit is missing")
	}
	return parseDays(text)
}

// parseDays parses a duration that begins with a number of days, such as 7d or -1.5d12h.
func parseDays(text string) (time.Duration, error) {
	match := withDays.FindStringSubmatch(text)
	if match == nil {
		return 0, errDuration
	}

	// Reading the days as hours leaves fractions to the standard parser.
	hours, err := time.ParseDuration(match[2] + "h")
	if err != nil {
		return 0, errDuration
	}
	rest, err := time.ParseDuration("0s" + match[3])
	if err != nil {
		return 0, errDuration
	}
	if hours > (math.MaxInt64-rest)/hoursPerDay {
		return 0, errors.New("the duration is too long")
	}

	total := hours*hoursPerDay + rest
	if match[1] == "-" {
		return -total, nil
	}
	return total, nil
}
