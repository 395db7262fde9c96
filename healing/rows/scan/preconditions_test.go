package scan

import (
	"errors"
	"testing"
	"time"

	"resilver/healing/rows/compare/comparetest"
)

// A rebuild can configure replication and finish between two probes.
func TestManualScanWaitsForTheNextProbe(t *testing.T) {
	withScanner(t, 1, func(t *testing.T, m *fakeCluster, s *Scanner) {
		m.change(func(comparetest.Rows) { m.noSource = true })
		var refusal *Refusal
		if err := s.Begin(t.Context(), nil, false, "ann"); !errors.As(err, &refusal) {
			t.Errorf("a scan without a source was not refused: %v", err)
		}

		time.AfterFunc(time.Second, func() {
			m.change(func(comparetest.Rows) { m.noSource = false })
		})
		if err := s.Begin(t.Context(), nil, false, "ann"); err != nil {
			t.Error(err)
		}
	})
}
