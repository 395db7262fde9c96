package peer

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

var _ raft.StreamLayer = (*RaftLayer)(nil)

// RaftLayer is raft's share of the port. Whoever dials or accepts by it closes the
// connections.
type RaftLayer struct {
	*chanListener
	port *Port
}

// Raft returns the stream layer for raft; it ends with the port.
func (p *Port) Raft() *RaftLayer { return p.raft }

// Dial connects to another node's raft (raft.StreamLayer). A name in address
// is resolved anew each time.
func (l *RaftLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.port.ctx, timeout)
	defer cancel()
	conn, err := l.port.dial(ctx, protoRaft, string(address), "")
	if err != nil {
		return nil, fmt.Errorf("dial raft: %w", err)
	}
	return newRaftConn(conn, nil), nil
}

// Addr is the address that the port advertises, as it stands in raft's
// configuration: a name is kept as a name.
func (l *RaftLayer) Addr() net.Addr { return advertisedAddr(l.port.advertise) }

// raftConn is a connection of raft's.
type raftConn struct {
	*tls.Conn
	acceptedBy *Port      // where the other end has dialled
	remote     certHolder // that is
	legacy     bool
}

func newRaftConn(conn *tls.Conn, dialled *Port) *raftConn {
	return &raftConn{conn, dialled, underlyingConn(conn).remote, conn.ConnectionState().NegotiatedProtocol == protoLegacyRaft}
}

// Earlier names the other end, and says whether it is of a release that keeps no document.
func (c *raftConn) Earlier() (node string, is bool) { return c.remote.node, c.legacy }

// Read ends with the standing of the node at the other end.
func (c *raftConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.acceptedBy != nil {
		if no := c.acceptedBy.checkAdmission(c.remote, true); no != nil {
			return 0, no
		}
	}
	return n, err
}

// Close closes without the courtesy of a last TLS record, which could wait for
// a peer that reads no more.
func (c *raftConn) Close() error { return closeSocket(c.Conn) }

// advertisedAddr is a host:port that may hold a name.
type advertisedAddr string

func (advertisedAddr) Network() string  { return "tcp" }
func (a advertisedAddr) String() string { return string(a) }
