package sidecar

import (
	"testing"

	"resilver/watchdog/model"
)

// TestRebuildLeaseMakesSidecarBusyUnlessStuck checks that a rebuild on any node delays the restart of every sidecar,
// but a lease that is never released does not.
func TestRebuildLeaseMakesSidecarBusyUnlessStuck(t *testing.T) {
	copying, critical := &model.LeaseInfo{Phase: model.PhaseCopying}, &model.LeaseInfo{Phase: model.PhaseCritical}
	for name, c := range map[string]struct {
		state model.ConsensusState
		busy  bool
	}{
		"no lease":                             {model.ConsensusState{}, false},
		"cloning":                              {model.ConsensusState{Lease: copying}, true},
		"cloning with the breaker open":        {model.ConsensusState{Lease: copying, Breaker: model.Breaker{Open: true}}, true},
		"critical phase":                       {model.ConsensusState{Lease: critical}, true},
		"critical phase with the breaker open": {model.ConsensusState{Lease: critical, Breaker: model.Breaker{Open: true}}, false},
	} {
		if got := operationInProgress(c.state); (got != "") != c.busy {
			t.Errorf("%s: %q", name, got)
		}
	}
}
