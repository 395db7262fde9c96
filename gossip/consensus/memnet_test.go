package consensus

import (
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// memNet is an in-memory network. A cut link silently drops what is sent, like a cut cable: nothing fails immediately,
// and everything runs into its timeout.
type memNet struct {
	mu       sync.Mutex
	cuts     map[[2]string]bool
	ports    map[string]*memStream
	conns    map[*memConn]bool
	delay    func() time.Duration   // returns the latency of a request or response; may be nil
	dropCall func(from string) bool // reports whether a request or response is lost; may be nil
	// refuse returns the error with which one node rejects another; may be nil.
	refuse func(from, to string) error
	random *rand.Rand
}

func newMemNet(seed uint64) *memNet {
	return &memNet{
		cuts:   map[[2]string]bool{},
		ports:  map[string]*memStream{},
		conns:  map[*memConn]bool{},
		random: rand.New(rand.NewPCG(seed, 1)),
	}
}

// intn returns a random number below limit from the network's seeded generator.
func (n *memNet) intn(limit int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.random.IntN(limit)
}

// cut drops all traffic between two nodes, in both directions.
func (n *memNet) cut(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[[2]string{a, b}], n.cuts[[2]string{b, a}] = true, true
}

// healPartitions restores all links, and closes the connections that have lost data.
func (n *memNet) healPartitions() {
	n.mu.Lock()
	n.cuts = map[[2]string]bool{}
	var broken []*memConn
	for c := range n.conns {
		if c.lostData.Load() {
			broken = append(broken, c)
		}
	}
	n.mu.Unlock()
	for _, c := range broken {
		_ = c.Close()
	}
}

func (n *memNet) isCut(a, b string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cuts[[2]string{a, b}]
}

// refusal returns the error with which the node to rejects the node from, or nil.
func (n *memNet) refusal(from, to string) error {
	n.mu.Lock()
	refuse := n.refuse
	n.mu.Unlock()
	if refuse == nil {
		return nil
	}
	return refuse(from, to)
}

// listen opens the Raft port of the named node.
func (n *memNet) listen(name string) *memStream {
	s := &memStream{net: n, name: name, accept: make(chan net.Conn), done: make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ports[name] = s
	return s
}

// memStream is one node's raft.StreamLayer on a memNet.
type memStream struct {
	net    *memNet
	name   string
	accept chan net.Conn
	done   chan struct{}
	once   sync.Once
}

func peerAddress(name string) string { return name + ":7374" }

// nodeAt returns the name of the node with the given host:port.
func nodeAt(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

func (s *memStream) Accept() (net.Conn, error) {
	select {
	case c := <-s.accept:
		return c, nil
	case <-s.done:
		return nil, net.ErrClosed
	}
}

func (s *memStream) Close() error   { s.once.Do(func() { close(s.done) }); return nil }
func (s *memStream) Addr() net.Addr { return streamAddr(peerAddress(s.name)) }

func (s *memStream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	to := nodeAt(string(address))
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	if s.net.isCut(s.name, to) {
		<-timer.C
		return nil, errors.New("dial timed out")
	}
	s.net.mu.Lock()
	port := s.net.ports[to]
	s.net.mu.Unlock()
	if port == nil || s.net.refusal(s.name, to) != nil {
		return nil, errors.New("connection refused")
	}
	a, b := net.Pipe()
	near, far := s.net.wrap(a, s.name, to), s.net.wrap(b, to, s.name)
	select {
	case port.accept <- far:
		return near, nil
	case <-port.done:
	case <-timer.C:
	}
	_, _ = near.Close(), far.Close()
	return nil, errors.New("connection refused")
}

// wrap registers one end of a pipe as a connection of the network.
func (n *memNet) wrap(pipe net.Conn, from, to string) *memConn {
	conn := &memConn{Conn: pipe, net: n, from: from, to: to}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns[conn] = true
	return conn
}

// memConn is one end of a connection on a memNet.
type memConn struct {
	net.Conn
	net      *memNet
	from, to string
	lostData lockedFlag
}

// lockedFlag is a bool that is safe for concurrent use, also while memNet's lock is held.
type lockedFlag struct {
	mu sync.Mutex
	on bool
}

func (f *lockedFlag) Load() bool { f.mu.Lock(); defer f.mu.Unlock(); return f.on }
func (f *lockedFlag) Set()       { f.mu.Lock(); defer f.mu.Unlock(); f.on = true }

func (c *memConn) Write(b []byte) (int, error) {
	if c.lostData.Load() || c.net.isCut(c.from, c.to) {
		c.lostData.Set()
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *memConn) Close() error {
	c.net.mu.Lock()
	delete(c.net.conns, c)
	c.net.mu.Unlock()
	return c.Conn.Close()
}
