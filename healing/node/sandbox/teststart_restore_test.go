package sandbox

import (
	"strings"
	"testing"
)

func TestRestoreMarkerMustKeepReplicasOut(t *testing.T) {
	for _, c := range []struct{ executed, marker, want string }{
		{uuidA + ":1-4", uuidB + ":1", uuidA + ":1-4," + uuidB + ":1"},
		{uuidA + ":1-4", uuidA + ":4-5", "that the backup"},
		{uuidA + ":1-4", "", "that the backup"},
		{uuidA + ":1-4", "nonsense", "GTID check"},
		{"0-1-40,0-3-9", "0-2-2000", "0-1-40,0-2-2000,0-3-9"},
		{"0-1-40", "0-1-2000", "0-1-2000"},
		{"0-1-40", "0-1-40", "that the backup"},
		{"0-1-40", "0-2-39", "highest sequence number"},
		{"0-1-40,1-1-5", "0-2-2000", "each domain"},
	} {
		got, err := (&Restore{Executed: c.executed, Marker: c.marker}).markedGTIDs()
		if err != nil && !strings.Contains(err.Error(), c.want) || err == nil && got != c.want {
			t.Errorf("%s with %q: %q, %v; want %s", c.executed, c.marker, got, err, c.want)
		}
	}
}
