package donor

import "testing"

// A rebuilt node is often the next donor, and must not start to list its tables only when it is asked.
func TestContentsAreQueriedAfterRebuild(t *testing.T) {
	c := NewContentsCache(nil)
	c.Invalidate()
	if len(c.refreshRequests) == 0 {
		t.Error("no new query was requested")
	}
}
