package gossip

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"resilver/watchdog/sys/connlimit"
)

// memberlist reads a whole TCP message before it tries to decrypt it, so an unauthenticated client could make it buffer
// a lot of data. These limits apply to all open streams together, each of which lasts at most memberlist's TCPTimeout.
// maxStreamBytes is enough for one state exchange of maxReports reports. Without a gossip key any client can become a
// member, and the limits do not bound the memory use.
const (
	maxStreams     = 128
	maxStreamBytes = 1 << 20
)

// transport wraps memberlist's network transport. It limits what unauthenticated clients can send, and aborts dials and
// connections when gossip stops.
type transport struct {
	memberlist.NodeAwareTransport
	runCtx        context.Context // cancelled when gossip stops
	dialsDirectly bool            // dial TCP with runCtx, instead of through the wrapped transport
	encrypted     bool            // gossip has a key
	labelSize     int             // the length of the header with the cluster's name that precedes incoming messages

	inboundLimit  *connlimit.Limit
	outboundLimit *connlimit.Limit

	streams        chan net.Conn
	packets        chan *memberlist.Packet
	shutdownCtx    context.Context // cancelled once the wrapped transport has shut down
	signalShutdown context.CancelFunc
	forwarder      sync.WaitGroup // waits for forwardIncoming
}

// newTransport wraps inner, and starts forwarding its incoming connections and packets.
func (g *Gossip) newTransport(runCtx context.Context, inner memberlist.NodeAwareTransport) *transport {
	newLimit := func() *connlimit.Limit {
		return connlimit.New(connlimit.Options{Port: "gossip", Conns: maxStreams, Bytes: maxStreamBytes, Logger: g.log})
	}
	t := &transport{
		NodeAwareTransport: inner,
		runCtx:             runCtx,
		dialsDirectly:      g.opts.transport == nil,
		encrypted:          len(g.opts.Keys) > 0,
		labelSize:          2 + len(g.opts.Cluster), // a type byte, a length byte and the name
		inboundLimit:       newLimit(),
		outboundLimit:      newLimit(),
		streams:            make(chan net.Conn),
		packets:            make(chan *memberlist.Packet),
	}
	t.shutdownCtx, t.signalShutdown = context.WithCancel(context.WithoutCancel(runCtx))

	t.forwarder.Go(t.forwardIncoming)
	return t
}

// forwardIncoming passes connections and packets from the wrapped transport to memberlist, until Shutdown is called.
func (t *transport) forwardIncoming() {
	for {
		select {
		case conn := <-t.NodeAwareTransport.StreamCh():
			stream := t.wrapStream(t.inboundLimit.Add(conn), t.labelSize)
			select {
			case t.streams <- stream:
			case <-t.shutdownCtx.Done():
				_ = conn.Close()
			}

		case packet := <-t.NodeAwareTransport.PacketCh():
			t.invalidateVersionZero(packet.Buf, t.labelSize)
			select {
			case t.packets <- packet:
			case <-t.shutdownCtx.Done():
			}

		case <-t.shutdownCtx.Done():
			return
		}
	}
}

func (t *transport) StreamCh() <-chan net.Conn           { return t.streams }
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

func (t *transport) Shutdown() error {
	err := t.NodeAwareTransport.Shutdown()
	t.signalShutdown()
	t.forwarder.Wait()
	return err
}

// invalidateVersionZero makes memberlist reject a message with encryption version 0, which no sidecar has ever sent. It
// overwrites the version byte with an unsupported value, if versionOffset is within data.
//
// With version 0, memberlist interprets the last byte of the plaintext as the length of a padding. The version byte is
// not authenticated. An attacker could therefore capture a node's response, set its version to 0 and send it back,
// which would make memberlist panic.
func (t *transport) invalidateVersionZero(data []byte, versionOffset int) {
	if t.encrypted && versionOffset >= 0 && versionOffset < len(data) && data[versionOffset] == 0 {
		data[versionOffset] = 0xff
	}
}

// wrapStream wraps a gossip connection so that it is closed when gossip stops, and rejects messages with the unsafe
// encryption version 0. labelSize is the size in bytes of the header with the cluster's name, which precedes the
// incoming message.
func (t *transport) wrapStream(conn net.Conn, labelSize int) *streamConn {
	const typeAndLengthSize = 5 // these precede the encryption version
	return &streamConn{
		Conn:            conn,
		transport:       t,
		versionOffset:   labelSize + typeAndLengthSize,
		cancelAutoClose: context.AfterFunc(t.runCtx, func() { _ = conn.Close() }),
	}
}

// streamConn is a gossip TCP connection. It is closed when gossip stops, so that an unresponsive peer cannot delay the
// shutdown.
type streamConn struct {
	net.Conn
	transport       *transport
	versionOffset   int // of the encryption version within the unread data; negative once it has been read
	cancelAutoClose func() bool
}

// Read reads from the connection. If the data includes the byte that holds the message's encryption version, and that
// is 0, Read overwrites it so that memberlist rejects the message. Version 0 could make memberlist panic.
func (c *streamConn) Read(buf []byte) (int, error) {
	n, err := c.Conn.Read(buf)
	c.transport.invalidateVersionZero(buf[:n], c.versionOffset)
	c.versionOffset -= n
	return n, err
}

func (c *streamConn) Close() error {
	c.cancelAutoClose()
	return c.Conn.Close()
}

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout opens a TCP connection to a member. The server at that address is not authenticated, so outbound
// connections are limited in number and bytes, just like inbound ones.
func (t *transport) DialAddressTimeout(address memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.runCtx.Err() != nil {
		return nil, errStopped
	}

	conn, err := t.dial(address, timeout)
	if err != nil {
		return nil, err
	}
	return t.wrapStream(t.outboundLimit.Add(conn), 0), nil // a response has no header with the cluster's name
}

// dial opens a TCP connection to a member. Normally it uses a net.Dialer instead of the wrapped transport, so that
// stopping gossip cancels the attempt. If the options supply a custom transport, it dials through that.
func (t *transport) dial(address memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if !t.dialsDirectly {
		return t.NodeAwareTransport.DialAddressTimeout(address, timeout)
	}
	dialer := net.Dialer{Timeout: timeout}
	return dialer.DialContext(t.runCtx, "tcp", address.Addr)
}
