package journal_test

import (
	"testing"

	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/journal/journaltest"
)

// TestJournalOfAReleasedVersionIsReadCompletely checks only the format. Package healing/rebuild/crash tests resuming
// its swap, on recorded journals with their files.
func TestJournalOfAReleasedVersionIsReadCompletely(t *testing.T) {
	journaltest.AssertRoundTrip(t, "testdata/released.json", new(journal.Journal),
		".husk", ".going", ".outside.from", ".outside.listed", ".outside.old", ".outside.new")
}
