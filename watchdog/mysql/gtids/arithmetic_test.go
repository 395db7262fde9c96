package gtids

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// letters compares sets of letters; it stands for a server's arithmetic.
type letters struct{}

func (letters) GTIDSubtract(_ context.Context, a, b string) (string, error) {
	if a == "?" {
		return "", errNoAnswer
	}
	return strings.Join(slices.DeleteFunc(strings.Split(a, ""), func(s string) bool { return strings.Contains(b, s) }), ""), nil
}

func (letters) GTIDUnion(_ context.Context, a, b string) (string, error) { return a + b, nil }

func (l letters) ErrantGTIDs(ctx context.Context, set string, _ uint32, primary state.Observation) (string, error) {
	return l.GTIDSubtract(ctx, set, primary.Executed)
}

var errNoAnswer = errors.New("no answer")

// TestDifferencesAreConfirmedAtOnce: however many servers differ from the
// primary, the wait is one; what passes meanwhile was no difference, and what
// cannot be asked any more is unknown.
func TestDifferencesAreConfirmedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 10 * time.Second
		reads := 0
		again := func(context.Context) (model.PeerState, error) {
			reads++
			return model.PeerState{Observation: state.Observation{Executed: "abc"}}, nil
		}
		claims := []*ErrantCheck{{Set: "ab"}, {Set: "abcx"}, {Set: "abc"}, {Set: "axy"}, {Set: "?"}}
		began := time.Now()
		FindErrant(t.Context(), letters{}, claims, state.Observation{Executed: "ab"}, patience, again)
		if took := time.Since(began); took < patience || took > patience+time.Second {
			t.Errorf("it took %s, want %s once", took, patience)
		}
		if most := int(patience/(500*time.Millisecond)) + 1; reads > most {
			t.Errorf("the primary was read %d times, want at most %d", reads, most)
		}
		for i, want := range []string{"", "x", "", "xy", ""} {
			if claims[i].Errant != want || (claims[i].Err != nil) != (claims[i].Set == "?") {
				t.Errorf("%s: %q, %v; want %q", claims[i].Set, claims[i].Errant, claims[i].Err, want)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		short := []*ErrantCheck{{Set: "ab"}, {Set: "ax"}}
		FindErrant(ctx, letters{}, short, state.Observation{Executed: "ab"}, patience, again)
		if short[0].Err != nil || !errors.Is(short[1].Err, context.DeadlineExceeded) {
			t.Errorf("cut short: %v and %v", short[0].Err, short[1].Err)
		}
	})
}
