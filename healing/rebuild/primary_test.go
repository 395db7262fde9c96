package rebuild

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/state"
)

func recorded(node string) *state.PrimaryRecord { return &state.PrimaryRecord{Node: node} }

// TestWhatEndsWithItsPrimary: a copy, or a repair, ends where another server has become the
// primary, and goes on while the primary is merely away.
func TestWhatEndsWithItsPrimary(t *testing.T) {
	for name, c := range map[string]struct {
		happens func(*trio)
		ends    bool
	}{
		"nothing":                              {func(*trio) {}, false},
		"another primary":                      {func(n *trio) { n.moved.Store(true) }, true},
		"the network is cut":                   {func(n *trio) { n.cut.Store(true) }, false},
		"the way to the primary is cut":        {func(n *trio) { n.parted.Store(true) }, false},
		"another primary by the record":        {func(n *trio) { n.record.Store(recorded("db3")) }, true},
		"another one writes, and is not on it": {func(n *trio) { n.moved.Store(true); n.back.Store(true); n.record.Store(recorded("db1")) }, false},
		"the one on record dies":               {func(n *trio) { n.moved.Store(true); n.record.Store(recorded("db1")) }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &trio{}
			ctx, end := copied(t, n).underPrimary(t.Context())
			defer end()
			time.Sleep(time.Minute)
			c.happens(n)
			time.Sleep(5 * lookPace)
			if why := context.Cause(ctx); errors.Is(why, errCancelled) != c.ends {
				t.Errorf("%s: %v", name, why)
			}
		})
	}
}

// TestThePrimaryOnRecordIsFollowed: where two nodes accept writes, and while that one is
// away as well.
func TestThePrimaryOnRecordIsFollowed(t *testing.T) {
	n := &trio{}
	r := copied(t, n)
	n.moved.Store(true)
	n.back.Store(true)
	if state, err := r.findPrimary(t.Context()); err == nil {
		t.Errorf("of two primaries and no record it takes %s", state.Report.Node)
	}
	n.record.Store(recorded("db3"))
	if state, err := r.findPrimary(t.Context()); err != nil || state.Report.Node != "db3" {
		t.Errorf("it finds %q, %v", state.Report.Node, err)
	}
	n.record.Store(recorded("db1"))
	n.back.Store(false)
	if state, err := r.findPrimary(t.Context()); err == nil {
		t.Errorf("in place of the one on record it takes %s", state.Report.Node)
	}
}
