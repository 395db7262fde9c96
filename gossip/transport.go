package gossip

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"resilver/watchdog/sys/connlimit"
)

// Memberlist reads a stream to its end before it tries a key on it. All streams together,
// which last for its TCPTimeout at most, may have brought as much as one exchange of
// maxReports would. Without a gossip key anybody is a member, and this bounds no memory.
const (
	maxStreams     = 128
	maxStreamBytes = 1 << 20
)

// transport is memberlist's network, bounded against strangers, with dials that end when
// gossip does.
type transport struct {
	memberlist.NodeAwareTransport
	runCtx        context.Context
	dialsDirectly bool // dial TCP here instead of asking the transport beneath
	encrypted     bool
	labelSize     int // bytes that the cluster's name takes in front of what comes in

	inboundLimit, outboundLimit *connlimit.Limit
	streams                     chan net.Conn
	packets                     chan *memberlist.Packet
	shutdownCtx                 context.Context
	signalShutdown              context.CancelFunc
	forwarder                   sync.WaitGroup
}

func (g *Gossip) newTransport(run context.Context, under memberlist.NodeAwareTransport) *transport {
	limit := func() *connlimit.Limit {
		return connlimit.New(connlimit.Options{Port: "gossip", Conns: maxStreams, Bytes: maxStreamBytes, Logger: g.log})
	}
	t := &transport{NodeAwareTransport: under, runCtx: run, dialsDirectly: g.opts.transport == nil, encrypted: len(g.opts.Keys) > 0,
		labelSize: 2 + len(g.opts.Cluster), inboundLimit: limit(), outboundLimit: limit(),
		streams: make(chan net.Conn), packets: make(chan *memberlist.Packet)}
	t.shutdownCtx, t.signalShutdown = context.WithCancel(context.WithoutCancel(run))
	t.forwarder.Go(t.forwardIncoming)
	return t
}

// forwardIncoming hands on what comes in, until the transport beneath is shut down.
func (t *transport) forwardIncoming() {
	for {
		select {
		case conn := <-t.NodeAwareTransport.StreamCh():
			select {
			case t.streams <- t.wrapStream(t.inboundLimit.Add(conn), t.labelSize):
			case <-t.shutdownCtx.Done():
				_ = conn.Close()
			}
		case p := <-t.NodeAwareTransport.PacketCh():
			t.invalidateVersionZero(p.Buf, t.labelSize)
			select {
			case t.packets <- p:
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

// invalidateVersionZero has memberlist refuse a message whose encryption, at that place of b, says
// that it is of version 0, which no sidecar ever sent. The key does not vouch for that
// byte, and with it memberlist takes the last byte for the length of a padding: one of its
// own answers, sent back so by anybody, makes it panic.
func (t *transport) invalidateVersionZero(b []byte, at int) {
	if t.encrypted && at >= 0 && at < len(b) && b[at] == 0 {
		b[at] = 0xff
	}
}

// wrapStream is a connection whose message begins after a label of that many bytes.
func (t *transport) wrapStream(conn net.Conn, label int) *streamConn {
	const typeAndLength = 5
	return &streamConn{Conn: conn, transport: t, versionOffset: label + typeAndLength, cancelAutoClose: context.AfterFunc(t.runCtx, func() { _ = conn.Close() })}
}

// streamConn is a connection that dies with gossip, so that a silent peer does not hold up
// its end.
type streamConn struct {
	net.Conn
	transport       *transport
	versionOffset   int // where that of the encryption stands in what is still to be read
	cancelAutoClose func() bool
}

func (s *streamConn) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	s.transport.invalidateVersionZero(b[:n], s.versionOffset)
	s.versionOffset -= n
	return n, err
}

func (s *streamConn) Close() error {
	s.cancelAutoClose()
	return s.Conn.Close()
}

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout dials a member. Who answers there may be a stranger, too.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.runCtx.Err() != nil {
		return nil, errStopped
	}
	conn, err := t.dial(a, timeout)
	if err != nil {
		return nil, err
	}
	return t.wrapStream(t.outboundLimit.Add(conn), 0), nil
}

func (t *transport) dial(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if !t.dialsDirectly {
		return t.NodeAwareTransport.DialAddressTimeout(a, timeout)
	}
	d := net.Dialer{Timeout: timeout}
	return d.DialContext(t.runCtx, "tcp", a.Addr)
}
