package peer

import (
	"context"
	"net"
	"testing"
)

// TestUnauthenticatedConnectionsDoNotBlockMembers: however many sit at the port; and once it is known, no
// crowd that comes later, nor the size of what it says, ends its connection.
func TestUnauthenticatedConnectionsDoNotBlockMembers(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	crowd := func() {
		for range 2 * maxUnauthenticatedConns {
			conn, err := net.Dial("tcp", b.Address())
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { _ = conn.Close() })
		}
	}
	h := refusingHandlers()
	h.Lease = func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		crowd()
		conn, err := a.dial(ctx, protoPeer, b.Address(), "db2") // behind the crowd
		if err == nil {
			err = closeSocket(conn)
		}
		return body, err
	}
	b.Handle(h)
	crowd()
	if answer, err := a.Client().Call(testContext(t), b.Address(), make([]byte, 2*maxUnauthenticatedBytes)); err != nil || len(answer) != 2*maxUnauthenticatedBytes {
		t.Errorf("%d bytes, %v", len(answer), err)
	}
}
