package peer

import (
	"context"
	"testing"

	"resilver/watchdog/model"
)

// TestAccount: a member is told by which account another one replicates.
func TestAccount(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.port("a"), c.port("b")
	want, h := model.ReplicationAccount{User: "repl", Password: "s3cret \"é\""}, refuse()
	h.Account = func(context.Context) (model.ReplicationAccount, error) { return want, nil }
	handle(t, b, h)
	if got, err := a.Client().Account(within(t), "b"); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
}
