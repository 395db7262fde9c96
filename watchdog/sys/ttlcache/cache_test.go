package ttlcache

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// TestCacheSharesOneLoadAmongCallers also checks that a caller that disconnects does not spoil the value for the
// others.
func TestCacheSharesOneLoadAmongCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Cache[string]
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
			if not := c.Get(gone, ask); not != "" {
				t.Fatal(not)
			}
		}
		time.Sleep(ttl)
		if c.Get(t.Context(), ask); asked != 2 {
			t.Errorf("the server was asked %d times, want 2", asked)
		}
		if c.GetForKey(t.Context(), "a replica has stopped", ask); asked != 3 {
			t.Errorf("the answer outlasts its situation: asked %d times, want 3", asked)
		}
	})
}
