package cli

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestParsePastTime(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2027, 1, 2, 10, 0, 0, 5e8, berlin)

	for want, texts := range map[string][]string{
		"2027-01-01T13:03:05Z": {
			"2027-01-01 14:03:05", " 2027-1-1  14:03:05.999 ", "2027/01/01 14:03:05", "2027-01-01T14:03:05", "2027-01-01T13:03:05.123Z",
			"2027-01-01t13:03:05z", "2027-01-01T15:03:05+02:00", "2027-01-01 08:03:05 -0500", "2027-01-01 18:33:05 +5:30", "2027-01-01 18:33:05 +530",
			"2027-01-01 15:03:05 UTC+2", "2027-01-01 13:03:05 utc", "2027-01-01 08:03:05 America/New_York", "2027-01-01 14:03:05 CET",
			"2027-01-01 14:03:05 +0100 CET", "14:03:05", "yesterday 14:03:05", "Yesterday at 2:03:05pm", "@1798808585", "@1798808585.7",
			"Fri Jan  1 14:03:05 CET 2027", "Fri Jan  1 01:03:05 PM UTC 2027", "Fri 01 Jan 2027 02:03:05 PM CET", "Fri Jan 1 16:03:05 +03 2027",
			"Fri, 01 Jan 2027 13:03:05 +0000", "Fri 2027-01-01 13:03:05 UTC", "Jan 01 14:03:05", "January 1, 2027 14:03:05",
			"2027-01-01 22:03:05 JST (2027-01-01 13:03:05 UTC)", "13:03:05Z",
			"2:03:05 +01:00 PM", "2027-01-01 14:03:05 +01:00 PM", "14:03:05 +01:00 2027-01-01", "14:03:05 +01:00 yesterday", "14:03:05 UTC+1 Jan 1 2027",
			"Fri, 1 Jan 2027 14:03:05 +0100 (CET)", "2027-01-01 16:03:05 +0300 +03", "2027-01-01 14:03:05 +01:00 Europe/Paris", "14:03:05 +0100 MEZ",
			"2027-01-01 14:03:05 +01:00 Friday", "2027-01-01 21:03:05 CST (2027-01-01 13:03:05 UTC)",
		},
		"2027-01-02T08:50:00Z": {"9:50", "today 09:50", "08:50 UTC", "10 minutes ago", "10m ago", "600 secs ago", "10 Min Ago", "00:50 America/Los_Angeles"},
		"2027-01-01T07:30:00Z": {"1 day 1 hour 30 minutes ago", "1d1h30m ago", "25.5 hours ago"},
		"2026-12-23T23:03:00Z": {"0:03 +01:00 2026-12-24"},
		"2026-12-26T09:00:00Z": {"1 week ago", "1w ago"},
		"2026-12-31T22:00:00Z": {"Dec 31 23:00:00"},
		"2026-10-25T00:30:00Z": {"2026-10-25 02:30 CEST", "2026-10-25 02:30:00 +02:00"},
		"2026-10-25T01:30:00Z": {"2026-10-25 02:30 CET"},
	} {
		for _, text := range texts {
			got, err := parsePastTime(text, now)
			if err != nil || got.UTC().Format(time.RFC3339Nano) != want {
				t.Errorf("%q: got %v, %v; want %s", text, got.UTC(), err, want)
			}
			if again, err := parsePastTime(timeText(got), now); err != nil || !again.Equal(got) {
				t.Errorf("the echo %q: got %v, %v", timeText(got), again, err)
			}
		}
	}

	for want, texts := range map[string][]string{
		`"2026-10-25 02:30:00 +02:00" for the first`: {"2026-10-25 02:30", "2026-10-25 02:30 Europe/Paris"},
		"skipped":                {"2026-03-29 02:30"},
		"ambiguous":              {"2027-01-01 14:03 CST", "2026-07-01 14:03 CET"},
		"time of day is missing": {"2027-01-01", "yesterday"},
		"in the future":          {"2027-01-02 10:00:01", "today 11:00", "2027-01-02 09:30 UTC", "-5m ago"},
		"knows no zone":          {"14:03 Europe/Berln"},
		"no such time of day":    {"25:00", "14:60", "14:03 PM"},
		"no zone has":            {"14:03 +25"},
		"Unix time":              {"@", "@1798808585000"},
		"is a Friday":            {"Thu 2027-01-01 14:03", "Thu Jan 1 14:03:05 CET 2027", "Thu Jan 1 14:03", "2027-01-01 14:03 +01:00 Sat"},
		"contradicts": {
			"14:03 +01:00 UTC", "14:03 +01:00 EST", "14:03 +01:00 +02:00", "14:03 +01:00 Asia/Tokyo",
			"2027-01-01 14:02:00 CET (2027-01-01 13:03:05 UTC)", "2027-01-01 21:03:05 JST (2027-01-01 13:03:05 UTC)",
		},
		"it is not a time such": {
			"1 2 hours ago", "5 m s ago", "Dec 1,2 2026 14:03", "2027-01-01 14:03 +01:00 2026-12-24", "today 9:00 +01:00 yesterday",
			"2:03 AM +01:00 PM", "2:03 +01:00 p.m.", "14:03 +01:00 tomorrow", "14:03 +01:00 OCT", "14:03 +01:00 -1h", "2:03 +01:00 NIGHT",
		},
		"must be followed": {"@1798808585.0 +01:00", "@1798808585.5e3"},
		"not a time":       {"", "10m", "ago", "2 months ago", "01/02/2027 14:03", "2026-02-30 14:03", "1798808585", "@0", "0001-01-01 00:00 UTC"},
	} {
		for _, text := range texts {
			if got, err := parsePastTime(text, now); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, %v; want an error with %q", text, got, err, want)
			}
		}
	}
}
