package sidecar

import (
	"testing"

	"resilver/watchdog/model"
)

// TestUnderWay: whoever copies from whom keeps every sidecar, but a lease that
// nobody ends does not.
func TestUnderWay(t *testing.T) {
	copying, critical := &model.LeaseInfo{Phase: model.PhaseCopying}, &model.LeaseInfo{Phase: model.PhaseCritical}
	for name, c := range map[string]struct {
		state model.LeaseState
		busy  bool
	}{
		"none":                {model.LeaseState{}, false},
		"a copy":              {model.LeaseState{Lease: copying}, true},
		"a copy, breaker":     {model.LeaseState{Lease: copying, Breaker: model.Breaker{Open: true}}, true},
		"critical":            {model.LeaseState{Lease: critical}, true},
		"critical, and stuck": {model.LeaseState{Lease: critical, Breaker: model.Breaker{Open: true}}, false},
	} {
		if got := operationInProgress(c.state); (got != "") != c.busy {
			t.Errorf("%s: %q", name, got)
		}
	}
}
