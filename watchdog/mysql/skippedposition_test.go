package mysql

import "testing"

func TestFindSkip(t *testing.T) {
	for name, c := range map[string]struct{ logged, position, applied, correct string }{
		"in step":                     {logged: "0-1-90", position: "0-1-90"},
		"the log was read later":      {logged: "0-1-91", position: "0-1-90"},
		"restored from a backup":      {position: "0-1-90"},
		"restored, then a local GTID": {logged: "0-2-91", position: "0-1-90"},
		"skipped":                     {logged: "0-1-90", position: "0-1-999", applied: "0-1-90", correct: "0-1-90"},
		"skipped, with a local GTID":  {logged: "0-1-90,0-2-91", position: "0-1-999", applied: "0-1-90,0-2-91", correct: "0-1-90"},
		"skipped in one domain":       {logged: "0-1-90", position: "0-1-999,5-1-7", applied: "0-1-90,5-1-7", correct: "0-1-90,5-1-7"},
	} {
		got, err := findSkippedPosition(c.logged, c.position, false)
		if err != nil || got.Applied != c.applied || got.Correct != c.correct {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

func TestFindSkipReportsAConflictWithStrictMode(t *testing.T) {
	for _, c := range []struct {
		logged       string
		strict, want bool
	}{
		{logged: "0-1-90", strict: true},
		{logged: "0-1-90,0-2-40", strict: true}, // written as an earlier primary
		{logged: "0-1-90,0-2-91", strict: true, want: true},
		{logged: "0-1-90,7-2-1", strict: true, want: true},
		{logged: "0-1-90,0-2-91"},
	} {
		got, err := findSkippedPosition(c.logged, "0-1-999", c.strict)
		if err != nil || got.StrictConflict != c.want {
			t.Errorf("%+v: got %+v, %v", c, got, err)
		}
	}
}
