package journal_test

import (
	"testing"

	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/journal/journaltest"
)

// TestReleasedJournal: whatever a released sidecar wrote is read, whole. What becomes of its
// swap is tried in healing/rebuild/crash, on recorded journals with their files.
func TestReleasedJournal(t *testing.T) {
	journaltest.AssertRoundTrip(t, "testdata/released.json", new(journal.Journal),
		".husk", ".going", ".outside.from", ".outside.listed", ".outside.old", ".outside.new")
}
