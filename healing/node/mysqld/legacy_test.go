package mysqld_test

import (
	"testing"

	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal/journaltest"
)

// TestStateFilesOfReleasesRoundTrip: whatever a released sidecar wrote is read, whole.
func TestStateFilesOfReleasesRoundTrip(t *testing.T) {
	journaltest.AssertRoundTrip(t, "testdata/last.json", new(mysqld.LastSeen))
	journaltest.AssertRoundTrip(t, "testdata/closed.json", new(mysqld.OfflineMarker))
	journaltest.AssertRoundTrip(t, "testdata/wiped.json", new(mysqld.WipeMarker))
}
