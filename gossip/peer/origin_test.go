package peer

import (
	"context"
	"testing"

	"resilver/watchdog/model"
)

// TestOriginRoundTrip: a question about one transaction, and the answer as it is.
func TestOriginRoundTrip(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("a"), c.openPort("b")
	want := model.TransactionOrigin{GTID: "u:9", At: 1790000000123456}
	h := refusingHandlers()
	h.Origin = func(_ context.Context, gtid string) (model.TransactionOrigin, error) {
		if gtid != "u:7" {
			t.Errorf("asked for %s", gtid)
		}
		return want, nil
	}
	setHandlers(t, b, h)
	if got, err := a.Client().Origin(testContext(t), "b", "u:7"); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
}
