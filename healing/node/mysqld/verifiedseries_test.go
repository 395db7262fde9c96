package mysqld

import (
	"log/slog"
	"maps"
	"os"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// fixedLastSeen is a LastSeenReader that always returns this observation.
type fixedLastSeen state.Observation

func (s fixedLastSeen) LastSeen() (LastSeen, error) {
	return LastSeen{Observation: state.Observation(s)}, nil
}

// Each release series is recorded with the first rebuild that verified it. An unreadable file verifies nothing.
func TestFirstVerificationOfSeriesIsKept(t *testing.T) {
	m := Instance{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	for _, c := range []struct {
		number int
		id     string
	}{{80042, "a"}, {80044, "b"}, {80406, "c"}, {90704, "d"}} {
		m.LastSeenReader = fixedLastSeen{Flavor: "mysql", VersionNumber: c.number}
		m.MarkSeriesVerified(c.id)
	}
	if got := m.VerifiedSeries(); !maps.Equal(got, model.VerifiedSeries{"MySQL 8.0": "a", "MySQL 8.4": "c"}) {
		t.Errorf("kept %v", got)
	}
	if err := os.WriteFile(statedir.VerifiedSeriesFile.In(m.StateDir), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := m.VerifiedSeries(); len(got) > 0 {
		t.Errorf("a torn file says %v", got)
	}
}
