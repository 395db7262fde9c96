package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

var (
	offsetPattern = regexp.MustCompile(`(?i)^(?:UTC|GMT)?([+-])(\d\d?)(?::?([0-5]\d))?$`)
	// abbreviationPattern matches the abbreviations that people use beyond those of the tz database, such as SGT and MEZ.
	abbreviationPattern = regexp.MustCompile(`^[A-Z]{2,4}[TZ]$`)
	notAbbreviations    = []string{"SAT", "OCT", "SEPT", "LAST", "NEXT", "PAST", "NIGHT"}
)

// abbreviationHours has the offsets for which the tz database uses each abbreviation. It only serves to notice a
// contradiction, and never chooses a zone.
var abbreviationHours = map[string][]float64{
	"ACDT": {10.5}, "ACST": {9.5}, "ADT": {-3}, "AEDT": {11}, "AEST": {10}, "AKDT": {-8}, "AKST": {-9}, "AST": {-4}, "AWST": {8},
	"BST": {1}, "CAT": {2}, "CDT": {-5, -4}, "CEST": {2}, "CET": {1}, "CHST": {10}, "CST": {-6, -5, 8}, "EAT": {3}, "EDT": {-4},
	"EEST": {3}, "EET": {2}, "EST": {-5}, "GMT": {0}, "HDT": {-9}, "HKT": {8}, "HST": {-10}, "IDT": {3}, "IST": {1, 2, 5.5},
	"JST": {9}, "KST": {9}, "MDT": {-6}, "MEST": {2}, "MET": {1}, "MSK": {3}, "MST": {-7}, "NDT": {-2.5}, "NST": {-3.5},
	"NZDT": {13}, "NZST": {12}, "PDT": {-7}, "PKT": {5}, "PST": {-8, 8}, "SAST": {2}, "SST": {-11}, "UTC": {0}, "WAT": {1},
	"WEST": {1}, "WET": {0}, "WIB": {7}, "WIT": {9}, "WITA": {8}, "Z": {0},
}

// typedZone is the zone of a typed time.
type typedZone struct {
	*time.Location
	// abbreviation, if set, must be in effect in the Location at that time. It has no meaning elsewhere: CST is used in
	// Chicago, Havana and Shanghai.
	abbreviation string
}

// parseZone parses an offset, a name or an abbreviation. The empty word is local.
func parseZone(word string, local *time.Location) (typedZone, error) {
	switch offset := offsetPattern.FindStringSubmatch(word); {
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

// checkSecondZone returns an error unless word, which follows the offset of t, names a zone that may have that offset.
func checkSecondZone(word string, t time.Time) error {
	word = strings.Trim(word, "()[]")
	zone, err := parseZone(word, nil)
	if err != nil {
		return err
	}

	hours, known := abbreviationHours[strings.ToUpper(word)]
	switch {
	case zone.Location != nil:
		hours = []float64{offsetHours(t.In(zone.Location))}
	case known:
	case abbreviationPattern.MatchString(word) && !slices.Contains(notAbbreviations, word):
		return nil
	default:
		return errNotATime
	}
	if !slices.Contains(hours, offsetHours(t)) {
		return fmt.Errorf("%s contradicts the offset %s: give only one of them", word, t.Format("-07:00"))
	}
	return nil
}

func offsetHours(t time.Time) float64 {
	_, seconds := t.Zone()
	return (time.Duration(seconds) * time.Second).Hours()
}
