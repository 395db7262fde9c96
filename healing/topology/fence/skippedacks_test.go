package fence

import (
	"testing"

	"resilver/watchdog/state"
)

func TestSkippedAcksAreOutstandingUntilALaterCommitIsAcknowledged(t *testing.T) {
	store := FileStore{Dir: t.TempDir()}
	for _, step := range []struct {
		name                         string
		acknowledged, unacknowledged int
		want                         bool
	}{
		{"ordinary commits", 100, 0, false},
		{"a kill among other commits", 120, 8, true},
		{"no further commit", 120, 8, true},
		{"a replica acknowledges", 121, 8, false},
		{"a kill after FLUSH STATUS", 5, 1, true},
		{"a restart", 0, 0, true},
		{"the primary again", 1, 0, false},
	} {
		// Each step may run in another process.
		writer, reader := SkippedAcks{Store: store}, SkippedAcks{Store: store}
		counters := state.SemiSync{Acknowledged: step.acknowledged, Unacknowledged: step.unacknowledged}
		if err := writer.update(func(r ackRecord) ackRecord { return r.withCounters(counters) }); err != nil {
			t.Fatal(err)
		}

		if got, err := reader.Outstanding(); got != step.want || err != nil {
			t.Errorf("%s: outstanding is %t, %v", step.name, got, err)
		}
	}
}
