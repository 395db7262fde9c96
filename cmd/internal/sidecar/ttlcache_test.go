package sidecar

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// TestTTLCacheSharesOneLoadAmongCallers also checks that a caller that disconnects does not spoil the value for the
// others.
func TestTTLCacheSharesOneLoadAmongCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c ttlCache[string]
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
			if not := c.get(gone, ask); not != "" {
				t.Fatal(not)
			}
		}
		time.Sleep(cacheTTL)
		if c.get(t.Context(), ask); asked != 2 {
			t.Errorf("the server was asked %d times, want 2", asked)
		}
		if c.getForKey(t.Context(), "a replica has stopped", ask); asked != 3 {
			t.Errorf("the answer outlasts its situation: asked %d times, want 3", asked)
		}
	})
}
