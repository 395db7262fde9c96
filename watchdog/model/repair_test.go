package model

import "testing"

func TestRepairSummaryText(t *testing.T) {
	for want, r := range map[string]RepairSummary{
		"nothing; fell back to a full rebuild: s.t has triggers": {From: "db1", FallbackReason: "s.t has triggers"},
		"2 rows removed and 1 written to match db1, in s.t; transactions skipped: 1; the rows are saved in /f; no longer in the repaired node's binary logs: 0-1-7": {
			Tables: []string{"s.t"}, From: "db1", SkippedTransactions: 1, Removed: 2, Added: 1, File: "/f", Unlogged: "0-1-7"},
		"1 row removed and 0 written to match db1, in s.t; transactions skipped: 3; then fell back to a full rebuild: too much": {
			Tables: []string{"s.t"}, From: "db1", SkippedTransactions: 3, Removed: 1, FallbackReason: "too much"},
	} {
		if got := r.String(); got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
	}
}
