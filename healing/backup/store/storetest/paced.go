package storetest

import (
	"net"
	"time"
)

// pacedListener accepts connections that each carry at most rate() bytes a second in each direction.
type pacedListener struct {
	net.Listener
	rate func() int64
}

func (l pacedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &pacedConn{Conn: conn, in: pacer{rate: l.rate}, out: pacer{rate: l.rate}}, nil
}

type pacedConn struct {
	net.Conn
	in, out pacer
}

func (c *pacedConn) Read(p []byte) (int, error) { return c.in.move(c.Conn.Read, p) }

func (c *pacedConn) Write(p []byte) (written int, err error) {
	for written < len(p) {
		n, err := c.out.move(c.Conn.Write, p[written:])
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *pacedConn) reset() {
	_ = c.Conn.(*net.TCPConn).SetLinger(0)
	_ = c.Close()
}

// burst is the time for which a pacer moves bytes at once, and which it makes up after it has overslept.
const burst = 10 * time.Millisecond

type pacer struct {
	rate func() int64
	next time.Time
}

// move reads or writes the beginning of p, and takes the time that the rate demands.
func (c *pacer) move(transfer func([]byte) (int, error), p []byte) (int, error) {
	rate := c.rate()
	if rate == 0 {
		return transfer(p)
	}

	n, err := transfer(p[:min(int64(len(p)), rate/int64(time.Second/burst)+1)])
	if earliest := time.Now().Add(-burst); c.next.Before(earliest) {
		c.next = earliest
	}
	c.next = c.next.Add(time.Duration(n) * time.Second / time.Duration(rate))
	time.Sleep(time.Until(c.next))
	return n, err
}
