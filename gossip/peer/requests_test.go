package peer

import (
	"context"
	"testing"

	"resilver/watchdog/model"
)

// TestMemberGetsReplicationAccount: a member is told by which account another one replicates.
func TestMemberGetsReplicationAccount(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("a"), c.openPort("b")
	want, h := model.ReplicationAccount{User: "repl", Password: "s3cret \"é\""}, refusingHandlers()
	h.Account = func(context.Context) (model.ReplicationAccount, error) { return want, nil }
	setHandlers(t, b, h)
	if got, err := a.Client().Account(testContext(t), "b"); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
}
