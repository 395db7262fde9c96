package gtidset

import (
	"math"
	"slices"
	"testing"
)

const uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

func TestParse(t *testing.T) {
	for set, want := range map[string][]Interval{
		"": nil,
		"a:1-5:9,\nb:7": {
			{Source: "a", First: 1, Last: 5},
			{Source: "a", First: 9, Last: 9},
			{Source: "b", First: 7, Last: 7},
		},
		"a:1:red:2-3:blue:4": {
			{Source: "a", First: 1, Last: 1},
			{Source: "a:red", First: 2, Last: 3},
			{Source: "a:blue", First: 4, Last: 4},
		},
		"0-1-100, 1-2-18446744073709551615": {
			{Source: "0-1", Last: 100, MariaDB: true},
			{Source: "1-2", Last: math.MaxUint64, MariaDB: true},
		},
	} {
		if got, err := ParseIntervals(set); err != nil || !slices.Equal(got, want) {
			t.Errorf("ParseIntervals(%q) = %v, %v; want %v", set, got, err, want)
		}
		if got := slices.Collect(Intervals(set)); !slices.Equal(got, want) {
			t.Errorf("Intervals(%q) = %v; want %v", set, got, want)
		}
	}
}

// A truncated set must not pass as a smaller one, which would be a subset of anything.
func TestMalformedSetsAreRefused(t *testing.T) {
	for _, set := range []string{
		uuid, uuid + ":", uuid + ":1-", uuid + ":tag", uuid + ":1:tag", uuid + ":a:b:1", uuid + ":1-2-3",
		uuid + ":1x:2", uuid + ":9223372036854775808", uuid + ":1'; DROP", "0-1-", "7", "0-1-x",
	} {
		_, err := ParseIntervals(set)
		_, validMariaDB := ParseMariaDB(set)
		if err == nil || ValidMySQL(set) || validMariaDB {
			t.Errorf("%q is accepted", set)
		}
	}
}

func TestIntervalsOfATruncatedSet(t *testing.T) {
	want := []Interval{{Source: "a", First: 1, Last: 5}, {Source: "b", First: 3}}
	if got := slices.Collect(Intervals("a:1-5,junk,b:3-")); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestValidation(t *testing.T) {
	type result struct{ mysql, single, mariadb bool }

	for text, want := range map[string]result{
		uuid + ":7":                {mysql: true, single: true},
		uuid + ":tag:7":            {mysql: true, single: true},
		uuid + ":7-9":              {mysql: true},
		uuid + ":7:9":              {mysql: true},
		uuid + ":7," + uuid + ":8": {mysql: true},
		uuid + ":7,":               {},
		" " + uuid + ":7":          {},
		uuid[1:] + ":7":            {},
		"x':7":                     {},
		"":                         {mariadb: true},
		"0-1-7,1-1-9":              {mariadb: true},
		"0-1-7,":                   {},
		"0-1":                      {},
		"0-1:7":                    {},
		"0-1-2-3":                  {},
		"4294967296-1-7":           {},
	} {
		_, mariadb := ParseMariaDB(text)
		if got := (result{ValidMySQL(text), IsSingleMySQL(text), mariadb}); got != want {
			t.Errorf("%q: got %+v, want %+v", text, got, want)
		}
	}
}
