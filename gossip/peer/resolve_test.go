package peer

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
)

// The former address still answers here, which shows whether a pooled connection is used again. In production it would
// drop the request.
func TestRequestsFollowANodeToItsNewAddress(t *testing.T) {
	c := newCluster(t, "orders")
	var current atomic.Value
	c.issue("db1")
	c.issue("db2")
	opts := c.options("db1")
	opts.Resolve = func(string) string { return current.Load().(string) }
	client := listen(t, opts).Client()

	for _, place := range []string{"before", "after"} {
		db2 := listen(t, c.options("db2"))
		db2.SetMembership(c)
		handlers := refusingHandlers()
		handlers.Objects = func(context.Context) ([]string, error) { return []string{place}, nil }
		setHandlers(t, db2, handlers)
		c.setAddress("db2", "db2.invalid:7374")
		current.Store(db2.Address())

		if got, err := client.Objects(testContext(t), "db2"); err != nil || got[0] != place {
			t.Errorf("%s the move: %v, %v", place, got, err)
		}
	}

	current.Store(c.openPort("db3").Address())
	if _, err := client.Objects(testContext(t), "db2"); err == nil || isRemoteError(err) {
		t.Errorf("another node was accepted at db2's address: %v", err)
	}
}

func isRemoteError(err error) bool {
	_, ok := errors.AsType[*RemoteError](err)
	return ok
}
