package sidecar

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

// TestCandidateIsAskedForAll: many ask, the server is asked once in a while, and who
// hangs up spoils nobody's answer.
func TestCandidateIsAskedForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c lasting[string]
		asked := 0
		ask := func(ctx context.Context) string {
			asked++
			if ctx.Err() != nil {
				return "it is not known"
			}
			return ""
		}
		gone, hangUp := context.WithCancel(t.Context())
		hangUp()
		for range 50 {
			if not := c.answer(gone, ask); not != "" {
				t.Fatal(not)
			}
		}
		time.Sleep(lastingFor)
		if c.answer(t.Context(), ask); asked != 2 {
			t.Errorf("the server was asked %d times, want 2", asked)
		}
	})
}

// TestWhoWantsLogs: a replica that is copied anew in any case keeps no other one from
// being the candidate.
func TestWhoWantsLogs(t *testing.T) {
	for class, want := range map[state.Class]bool{
		state.ClassHealthy: true, state.ClassStopped: true, state.ClassTransient: true,
		state.ClassPurged: false, state.ClassDivergent: false,
	} {
		if got := wantsLogs(state.View{Nodes: map[string]state.NodeView{"db3": {Alive: true, Report: state.Report{Reachable: true, Class: class}}}}, "db3"); got != want {
			t.Errorf("%s: %t", class, got)
		}
	}
}
