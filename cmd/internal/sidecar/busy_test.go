package sidecar

import (
	"testing"

	"resilver/watchdog/model"
)

// TestRebuildLeaseMakesSidecarBusyUnlessStuck: whoever copies from whom keeps every sidecar, but a lease that
// nobody ends does not.
func TestRebuildLeaseMakesSidecarBusyUnlessStuck(t *testing.T) {
	copying, critical := &model.LeaseInfo{Phase: model.PhaseCopying}, &model.LeaseInfo{Phase: model.PhaseCritical}
	for name, c := range map[string]struct {
		state model.ConsensusState
		busy  bool
	}{
		"none":                {model.ConsensusState{}, false},
		"a copy":              {model.ConsensusState{Lease: copying}, true},
		"a copy, breaker":     {model.ConsensusState{Lease: copying, Breaker: model.Breaker{Open: true}}, true},
		"critical":            {model.ConsensusState{Lease: critical}, true},
		"critical, and stuck": {model.ConsensusState{Lease: critical, Breaker: model.Breaker{Open: true}}, false},
	} {
		if got := operationInProgress(c.state); (got != "") != c.busy {
			t.Errorf("%s: %q", name, got)
		}
	}
}
