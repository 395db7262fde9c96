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

// RaftLayer carries Raft's connections over the peer port. The caller of Dial or Accept must close the connection.
type RaftLayer struct {
	*chanListener
	port *Port
}

// Raft returns the stream layer for Raft. It is closed together with the port.
func (p *Port) Raft() *RaftLayer { return p.raft }

// Dial implements [raft.StreamLayer]. The address is resolved again on each call.
func (l *RaftLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.port.ctx, timeout)
	defer cancel()

	conn, err := l.port.dial(ctx, protoRaft, string(address), "")
	if err != nil {
		return nil, fmt.Errorf("dial raft: %w", err)
	}
	return newRaftConn(conn, nil), nil
}

// Addr returns the port's advertised address as it appears in Raft's configuration. A host name is not resolved.
func (l *RaftLayer) Addr() net.Addr { return advertisedAddr(l.port.advertise) }

// raftConn is a connection that carries Raft traffic.
type raftConn struct {
	*tls.Conn
	acceptedBy *Port // nil if this node has dialled
	remote     certHolder
}

// newRaftConn wraps a connection after its handshake. acceptedBy is nil for an outbound connection.
func newRaftConn(conn *tls.Conn, acceptedBy *Port) *raftConn {
	return &raftConn{Conn: conn, acceptedBy: acceptedBy, remote: underlyingConn(conn).remote}
}

// Read reads from the connection. On an accepted connection, it fails once the remote node's certificate is revoked.
func (c *raftConn) Read(buf []byte) (int, error) {
	n, err := c.Conn.Read(buf)
	if c.acceptedBy != nil {
		if refusal := c.acceptedBy.checkAdmission(c.remote, true /* allowNonMember */); refusal != nil {
			return 0, refusal
		}
	}
	return n, err
}

// Close closes the socket without sending TLS's close_notify alert, which could block if the peer has stopped reading.
func (c *raftConn) Close() error { return closeSocket(c.Conn) }

// advertisedAddr is a net.Addr of the form host:port, in which the host may be a name.
type advertisedAddr string

func (advertisedAddr) Network() string  { return "tcp" }
func (a advertisedAddr) String() string { return string(a) }
