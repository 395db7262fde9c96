package gtids

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

// TestErrantChecksShareOneWait also checks that a difference that disappears is dropped, and that a failed read gives
// an error.
func TestErrantChecksShareOneWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 10 * time.Second
		reads := 0
		again := func(context.Context) (model.PeerState, error) {
			reads++
			return model.PeerState{Observation: state.Observation{Executed: modeltest.GTIDs("u:1-3")}}, nil
		}
		claims := []*ErrantCheck{{Set: modeltest.GTIDs("u:1-2")}, {Set: modeltest.GTIDs("u:1-3:24")}, {Set: modeltest.GTIDs("u:1-3")}, {Set: modeltest.GTIDs("u:1:24-25")}, {Set: "?"}}
		began := time.Now()
		FindErrant(t.Context(), claims, state.Observation{Executed: modeltest.GTIDs("u:1-2")}, patience, again)
		if took := time.Since(began); took < patience || took > patience+time.Second {
			t.Errorf("it took %s, want %s once", took, patience)
		}
		if most := int(patience/(500*time.Millisecond)) + 1; reads > most {
			t.Errorf("the primary was read %d times, want at most %d", reads, most)
		}
		for i, want := range []string{"", modeltest.GTIDs("u:24"), "", modeltest.GTIDs("u:24-25"), ""} {
			if claims[i].Errant != want || (claims[i].Err != nil) != (claims[i].Set == "?") {
				t.Errorf("%s: %q, %v; want %q", claims[i].Set, claims[i].Errant, claims[i].Err, want)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		short := []*ErrantCheck{{Set: modeltest.GTIDs("u:1-2")}, {Set: modeltest.GTIDs("u:1:24")}}
		FindErrant(ctx, short, state.Observation{Executed: modeltest.GTIDs("u:1-2")}, patience, again)
		if short[0].Err != nil || !errors.Is(short[1].Err, context.DeadlineExceeded) {
			t.Errorf("cut short: %v and %v", short[0].Err, short[1].Err)
		}
	})
}
