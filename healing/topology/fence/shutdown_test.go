package fence

import (
	"testing"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

func TestShutdownCountsAsFenced(t *testing.T) {
	flowing := state.SemiSync{On: true, Clients: 2, RequiredAcks: 1}
	stalled := state.SemiSync{On: true, Clients: 2, RequiredAcks: 1, Waiting: 3}
	for name, c := range map[string]struct {
		semiSync         state.SemiSync
		drained, renewed bool
		fenced, urgent   bool
	}{
		"isolated":        {semiSync: flowing},
		"with quorum":     {semiSync: flowing, renewed: true, fenced: true},
		"stalled commits": {semiSync: stalled, renewed: true, urgent: true},
		"drained":         {semiSync: stalled, drained: true, fenced: true},
		"asynchronous":    {fenced: true},
	} {
		var seen observationHistory
		for at := time.Second; at <= 2*time.Second; at += time.Second {
			seen.add(observation{Observation: state.Observation{Reachable: true, SemiSync: c.semiSync}, at: at})
		}
		s, renewed := shutdownTracker{drained: c.drained}, 2*time.Second
		if s.observe(3*time.Second, renewed, time.Second, &seen) != c.drained {
			t.Errorf("%s: only a drained server is fenced at the first probe", name)
		}
		if c.renewed {
			renewed = 4 * time.Second
		}
		if fenced := s.observe(5*time.Second, renewed, time.Second, &seen); fenced != c.fenced || s.urgent != c.urgent {
			t.Errorf("%s: fenced %t, urgent %t", name, fenced, s.urgent)
		}
	}
}

func TestDrainedMarkNamesOneProcess(t *testing.T) {
	store, p := FileStore{Dir: t.TempDir()}, proc.Identity{PID: 7, StartTicks: 1}
	slot := HolderState{ExpiresAt: time.Second}
	if err := store.Write(true, slot); err != nil || store.Drained(p) {
		t.Fatalf("drained without a mark: %v", err)
	}
	if err := store.MarkDrained(p); err != nil || !store.Drained(p) || store.Drained(proc.Identity{PID: 7, StartTicks: 2}) || store.Read(true) != slot {
		t.Errorf("the mark is wrong, or has changed a slot: %v", err)
	}
	if err := store.ClearDrained(); err != nil || store.Drained(p) {
		t.Errorf("the mark was not cleared: %v", err)
	}
}
