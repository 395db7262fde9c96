package mysqld_test

import (
	"testing"

	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal/journaltest"
)

// TestReleasedNotes: whatever a released sidecar wrote is read, whole.
func TestReleasedNotes(t *testing.T) {
	journaltest.KeepsAll(t, "testdata/last.json", new(mysqld.Last))
	journaltest.KeepsAll(t, "testdata/closed.json", new(mysqld.ClosedNote))
	journaltest.KeepsAll(t, "testdata/wiped.json", new(mysqld.WipedNote))
}
