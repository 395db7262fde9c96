package mysqld_test

import (
	"testing"

	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal/journaltest"
)

// Every field that a released sidecar has written must still be read.
func TestStateFilesOfReleasesRoundTrip(t *testing.T) {
	journaltest.AssertRoundTrip(t, "testdata/last.json", new(mysqld.LastSeen))
	journaltest.AssertRoundTrip(t, "testdata/closed.json", new(mysqld.OfflineMarker))
	journaltest.AssertRoundTrip(t, "testdata/wiped.json", new(mysqld.WipeMarker))
}
