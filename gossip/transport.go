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
	run   context.Context
	dials bool // dial TCP here instead of asking the transport beneath
	keyed bool
	label int // bytes that the cluster's name takes in front of what comes in

	accepted, dialled *connlimit.Limit
	streams           chan net.Conn
	packets           chan *memberlist.Packet
	closed            context.Context
	close             context.CancelFunc
	passing           sync.WaitGroup
}

func (g *Gossip) newTransport(run context.Context, under memberlist.NodeAwareTransport) *transport {
	limit := func() *connlimit.Limit {
		return connlimit.New(connlimit.Options{Port: "gossip", Conns: maxStreams, Bytes: maxStreamBytes, Logger: g.log})
	}
	t := &transport{NodeAwareTransport: under, run: run, dials: g.opts.transport == nil, keyed: len(g.opts.Keys) > 0,
		label: 2 + len(g.opts.Cluster), accepted: limit(), dialled: limit(),
		streams: make(chan net.Conn), packets: make(chan *memberlist.Packet)}
	t.closed, t.close = context.WithCancel(context.WithoutCancel(run))
	t.passing.Go(t.pass)
	return t
}

// pass hands on what comes in, until the transport beneath is shut down.
func (t *transport) pass() {
	for {
		select {
		case conn := <-t.NodeAwareTransport.StreamCh():
			select {
			case t.streams <- t.stream(t.accepted.Add(conn), t.label):
			case <-t.closed.Done():
				_ = conn.Close()
			}
		case p := <-t.NodeAwareTransport.PacketCh():
			t.refusePadding(p.Buf, t.label)
			select {
			case t.packets <- p:
			case <-t.closed.Done():
			}
		case <-t.closed.Done():
			return
		}
	}
}

func (t *transport) StreamCh() <-chan net.Conn           { return t.streams }
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

func (t *transport) Shutdown() error {
	err := t.NodeAwareTransport.Shutdown()
	t.close()
	t.passing.Wait()
	return err
}

// refusePadding has memberlist refuse a message whose encryption, at that place of b, says
// that it is of version 0, which no sidecar ever sent. The key does not vouch for that
// byte, and with it memberlist takes the last byte for the length of a padding: one of its
// own answers, sent back so by anybody, makes it panic.
func (t *transport) refusePadding(b []byte, at int) {
	if t.keyed && at >= 0 && at < len(b) && b[at] == 0 {
		b[at] = 0xff
	}
}

// stream is a connection whose message begins after a label of that many bytes.
func (t *transport) stream(conn net.Conn, label int) *stream {
	const typeAndLength = 5
	return &stream{Conn: conn, t: t, version: label + typeAndLength, stop: context.AfterFunc(t.run, func() { _ = conn.Close() })}
}

// stream is a connection that dies with gossip, so that a silent peer does not hold up
// its end.
type stream struct {
	net.Conn
	t       *transport
	version int // where that of the encryption stands in what is still to be read
	stop    func() bool
}

func (s *stream) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	s.t.refusePadding(b[:n], s.version)
	s.version -= n
	return n, err
}

func (s *stream) Close() error {
	s.stop()
	return s.Conn.Close()
}

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout dials a member. Who answers there may be a stranger, too.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.run.Err() != nil {
		return nil, errStopped
	}
	conn, err := t.dial(a, timeout)
	if err != nil {
		return nil, err
	}
	return t.stream(t.dialled.Add(conn), 0), nil
}

func (t *transport) dial(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if !t.dials {
		return t.NodeAwareTransport.DialAddressTimeout(a, timeout)
	}
	d := net.Dialer{Timeout: timeout}
	return d.DialContext(t.run, "tcp", a.Addr)
}
