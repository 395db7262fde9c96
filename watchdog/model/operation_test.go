package model

import (
	"testing"
)

// TestRebuildLeaseMakesSidecarBusyUnlessStuck checks that a rebuild on any node delays the restart of every sidecar,
// but a lease that is never released does not.
func TestRebuildLeaseMakesSidecarBusyUnlessStuck(t *testing.T) {
	copying, critical := &LeaseInfo{Phase: PhaseCopying}, &LeaseInfo{Phase: PhaseCritical}
	for name, c := range map[string]struct {
		state ConsensusState
		busy  bool
	}{
		"no lease":                             {ConsensusState{}, false},
		"cloning":                              {ConsensusState{Lease: copying}, true},
		"cloning with the breaker open":        {ConsensusState{Lease: copying, Breaker: Breaker{Open: true}}, true},
		"critical phase":                       {ConsensusState{Lease: critical}, true},
		"critical phase with the breaker open": {ConsensusState{Lease: critical, Breaker: Breaker{Open: true}}, false},
	} {
		if got := c.state.OperationInProgress(); (got != "") != c.busy {
			t.Errorf("%s: %q", name, got)
		}
	}
}
