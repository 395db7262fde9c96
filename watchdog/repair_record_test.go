package watchdog

import "testing"

func TestRepairedInWords(t *testing.T) {
	for want, r := range map[string]Repaired{
		"nothing; copied: s.t has triggers": {From: "db1", GaveUp: "s.t has triggers"},
		"2 rows removed and 1 written as at db1, in s.t; transactions passed over: 1; the rows are in /f; no longer in this node's binary logs: 0-1-7": {
			Tables: []string{"s.t"}, From: "db1", Passed: 1, Removed: 2, Added: 1, File: "/f", Unlogged: "0-1-7"},
		"1 row removed and 0 written as at db1, in s.t; transactions passed over: 3; then copied: too much": {
			Tables: []string{"s.t"}, From: "db1", Passed: 3, Removed: 1, GaveUp: "too much"},
	} {
		if got := r.String(); got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
	}
}
