package journal_test

import (
	"testing"

	"resilver/healing/journal"
	"resilver/healing/journal/journaltest"
)

// TestReleasedJournal: whatever a released sidecar wrote is read, whole. What becomes of its
// swap is tried in healing/crash, on recorded journals with their files.
func TestReleasedJournal(t *testing.T) {
	journaltest.KeepsAll(t, "testdata/released.json", new(journal.Journal),
		".husk", ".going", ".outside.from", ".outside.listed", ".outside.old", ".outside.new")
}
