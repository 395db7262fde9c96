package mysqld

import (
	"os"
	"testing"
)

// An unreadable marker must not be mistaken for a missing one.
func TestDamagedOfflineMarkerStillCounts(t *testing.T) {
	state, live := t.TempDir(), t.TempDir()
	m := &Instance{StateDir: state}
	if got := m.LeftOfflineBy(live); got != "" {
		t.Errorf("no note: %q", got)
	}
	if err := os.WriteFile(OfflineMarkerPath(state), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := m.LeftOfflineBy(live); got == "" {
		t.Error("a damaged note is taken for none")
	}
}
