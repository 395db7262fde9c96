package peer

import (
	"context"
	"net"
	"testing"
)

// TestMemberGetsPastStrangers: however many sit at the port; and once it is known, no
// crowd that comes later, nor the size of what it says, ends its connection.
func TestMemberGetsPastStrangers(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.port("db1"), c.port("db2")
	crowd := func() {
		for range 2 * maxStrangers {
			conn, err := net.Dial("tcp", b.Address())
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { _ = conn.Close() })
		}
	}
	h := refuse()
	h.Lease = func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		crowd()
		conn, err := a.dial(ctx, protoPeer, b.Address(), "db2") // behind the crowd
		if err == nil {
			err = abort(conn)
		}
		return body, err
	}
	b.Handle(h)
	crowd()
	if answer, err := a.Client().Call(within(t), b.Address(), make([]byte, 2*maxStrangerBytes)); err != nil || len(answer) != 2*maxStrangerBytes {
		t.Errorf("%d bytes, %v", len(answer), err)
	}
}
