package model

import (
	"fmt"
	"testing"
	"time"
)

// TestSoonestPurges checks that a report names only a few nodes, those whose logs are purged first.
func TestSoonestPurges(t *testing.T) {
	now := time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)
	all := map[string]time.Time{}
	for i := range 20 {
		all[fmt.Sprintf("db%d", i)] = now.Add(time.Duration(20-i) * time.Hour)
	}
	got := EarliestPurges(all)
	if len(got) != maxReportedPurges || got["db19"].IsZero() || !got["db1"].IsZero() {
		t.Errorf("%v", got)
	}
	if got := EarliestPurges(nil); got != nil {
		t.Errorf("of none: %v", got)
	}
}
