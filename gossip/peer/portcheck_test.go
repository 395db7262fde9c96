package peer

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testport"
)

func TestPeerCheckDistinguishesOlderReleaseFromFailure(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	ctx := testContext(t)
	h := refusingHandlers()
	h.PeerCheck = func(_ context.Context, caller string) (model.PeerCheck, error) {
		return model.PeerCheck{Time: state.StampOf(time.Now()), Release: "asked by " + caller}, nil
	}
	setHandlers(t, b, h)
	if got, err := a.Client().PeerCheck(ctx, "db2"); err != nil || got.Release != "asked by db1" {
		t.Errorf("checkup %+v, %v", got, err)
	}
	h.PeerCheck = func(context.Context, string) (model.PeerCheck, error) { return model.PeerCheck{}, errors.New("no") }
	setHandlers(t, b, h)
	if _, err := a.Client().PeerCheck(ctx, "db2"); err == nil || errors.Is(err, errOlderRelease) {
		t.Errorf("one that fails: %v", err)
	}
	b.api.http.Handler = http.NotFoundHandler()
	a.Client().byNode.CloseIdleConnections()
	if _, err := a.Client().PeerCheck(ctx, "db2"); !errors.Is(err, errOlderRelease) {
		t.Errorf("one of an older release: %v", err)
	}
}

func TestCheckPortDistinguishesClosedPortFromWrongNode(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	ctx := testContext(t)
	if way := a.Client().CheckPort(ctx, "db2", b.Address()); way.Err != "" || !way.Connected || way.Address != b.Address() {
		t.Errorf("there: %+v", way)
	}
	if way := a.Client().CheckPort(ctx, "db3", b.Address()); way.Err == "" || !way.Connected {
		t.Errorf("another node answers: %+v", way)
	}
	if way := a.Client().CheckPort(ctx, "db2", testport.Address(t)); way.Err == "" || way.Connected {
		t.Errorf("nobody listens: %+v", way)
	}
}
