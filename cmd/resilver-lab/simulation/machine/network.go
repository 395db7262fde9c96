//go:build simulation

package machine

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	firstEphemeralPort = 32768
	// firstDescriptor is above all real descriptors, and all pidfds.
	firstDescriptor = 1 << 28
)

// network is the state of the links and sockets.
type network struct {
	links          map[[2]*Host]*link
	unixListeners  map[uint64]*listener // by the inode of the socket file
	lastDescriptor uintptr
}

func newNetwork() network {
	return network{links: map[[2]*Host]*link{}, unixListeners: map[uint64]*listener{}, lastDescriptor: firstDescriptor}
}

// link is the path from one host to another, in one direction.
type link struct {
	cutUntil  map[uint16]time.Time // by the server's port; 0 is all ports
	slowUntil time.Time
	slowPort  uint16 // 0 is all ports
	delay     time.Duration
}

func (m *Machine) link(from, to *Host) *link {
	key := [2]*Host{from, to}
	if m.links[key] == nil {
		m.links[key] = &link{cutUntil: map[uint16]time.Time{}}
	}
	return m.links[key]
}

// Cut drops the packets from one host to another for d. If port is not 0, it drops only those of that service.
func (m *Machine) Cut(from, to *Host, port uint16, d time.Duration) {
	if l, until := m.link(from, to), Now().Add(d); until.After(l.cutUntil[port]) {
		l.cutUntil[port] = until
	}
}

// Slow delays the packets from one host to another by up to delay, for d. The port is as for Cut.
func (m *Machine) Slow(from, to *Host, port uint16, delay, d time.Duration) {
	l := m.link(from, to)
	l.delay, l.slowPort, l.slowUntil = delay, port, Now().Add(d)
}

// IsSlow reports whether a packet of the service on this port may arrive late now, because of [Machine.Slow].
func (m *Machine) IsSlow(from, to *Host, port uint16) bool {
	l := m.link(from, to)
	return Now().Before(l.slowUntil.Add(l.delay)) && (l.slowPort == 0 || l.slowPort == port)
}

// reaches reports whether a packet of the service on this port would arrive now.
func (m *Machine) reaches(from, to *Host, port uint16) bool {
	if from == to {
		return true
	}
	l, now := m.link(from, to), Now()
	return to.Running() && !now.Before(l.cutUntil[0]) && !now.Before(l.cutUntil[port])
}

// latency draws the time that the next packet takes.
func (m *Machine) latency(r *rand.Rand, from, to *Host, port uint16) time.Duration {
	least, most := 100*time.Microsecond, time.Millisecond
	if l := m.link(from, to); Now().Before(l.slowUntil) && (l.slowPort == 0 || l.slowPort == port) {
		least, most = l.delay/2, l.delay
	}
	return between(r, least, most)
}

// expireConnections ends the connections whose packets have not been acknowledged for too long.
func (m *Machine) expireConnections() {
	for range time.Tick(time.Second) {
		var expired []*stream
		for _, p := range m.processes {
			for _, s := range p.sockets {
				if conn, ok := s.(*stream); ok && conn.hasExpired() {
					expired = append(expired, conn)
				}
			}
		}
		for _, conn := range expired {
			conn.fail(syscall.ETIMEDOUT)
		}
	}
}

// socket is what a process has open.
type socket interface{ Close() error }

// handle is the part that all sockets have.
type handle struct {
	owner      *Process
	descriptor uintptr
	closed     bool
	changed    event
}

func (h *handle) open(owner *Process, s socket) {
	owner.Host.m.lastDescriptor++
	h.owner, h.descriptor = owner, owner.Host.m.lastDescriptor
	owner.sockets[h.descriptor] = s
}

func (h *handle) release() error {
	if h.closed {
		return net.ErrClosed
	}
	h.closed = true
	delete(h.owner.sockets, h.descriptor)
	h.changed.notify()
	return nil
}

// Descriptor is what a program passes to getsockopt.
func (h *handle) Descriptor() uintptr { return h.descriptor }

type port struct {
	udp    bool
	number uint16
}

// bind gives a port to a socket, and chooses one if the number is 0.
func (h *Host) bind(p port, s socket) (netip.AddrPort, error) {
	if p.number == 0 {
		p.number = h.nextPort()
	}
	if h.ports[p] != nil {
		return netip.AddrPort{}, os.NewSyscallError("bind", syscall.EADDRINUSE)
	}
	h.ports[p] = s
	return netip.AddrPortFrom(h.Addr, p.number), nil
}

func (h *Host) nextPort() uint16 {
	h.lastPort = max(firstEphemeralPort, h.lastPort+1)
	return h.lastPort
}

// route returns the host that has an address, as seen from h, or nil.
func (h *Host) route(addr netip.Addr) *Host {
	if addr = addr.Unmap(); addr.IsLoopback() {
		return h
	}
	return h.m.hosts[addr]
}

// openSocket connects to remote, or listens on local if remote is nil.
func openSocket(ctx context.Context, _ string, local, remote net.Addr) (any, error) {
	p := Current()
	if p == nil {
		return nil, fmt.Errorf("only a simulated process can open a socket: %w", syscall.ENETUNREACH)
	}

	switch remote := remote.(type) {
	case *net.TCPAddr:
		return p.dialTCP(ctx, remote.AddrPort())
	case *net.UnixAddr:
		return p.dialUnix(remote.Name)
	case *net.UDPAddr: // the resolver; there is no name server
		return nil, os.NewSyscallError("connect", syscall.ENETUNREACH)
	}

	switch local := local.(type) {
	case *net.TCPAddr:
		return p.listenTCP(local)
	case *net.UnixAddr:
		return p.listenUnix(local)
	case *net.UDPAddr:
		return p.listenUDP(local)
	}
	return nil, syscall.EAFNOSUPPORT
}

func init() {
	*hookOf[func(context.Context, string, net.Addr, net.Addr) (any, error)]("net.socket") = openSocket

	type getUcred = func(int, int, int) (*unix.Ucred, error)
	Intercept("golang.org/x/sys/unix.GetsockoptUcred", func(getUcred) getUcred {
		return func(descriptor, _, _ int) (*unix.Ucred, error) {
			conn, ok := Current().sockets[uintptr(descriptor)].(*stream)
			if !ok {
				return nil, syscall.EBADF
			}
			return &unix.Ucred{Pid: int32(conn.peer.owner.PID), Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid())}, nil
		}
	})
	Intercept("golang.org/x/sys/unix.SetsockoptInt", func(func(int, int, int, int) error) func(int, int, int, int) error {
		return func(descriptor, level, option, value int) error {
			conn, ok := Current().sockets[uintptr(descriptor)].(*stream)
			if ok && level == unix.IPPROTO_TCP && option == unix.TCP_USER_TIMEOUT {
				conn.ackTimeout = time.Duration(value) * time.Millisecond
			}
			return nil
		}
	})
}

// ResetConnections aborts the process's TCP connections to other hosts, as a firewall does that has lost its state.
func (p *Process) ResetConnections() {
	for _, descriptor := range slices.Sorted(maps.Keys(p.sockets)) {
		if conn, ok := p.sockets[descriptor].(*stream); ok && conn.isRemote() {
			conn.fail(syscall.ECONNRESET)
			conn.peer.fail(syscall.ECONNRESET)
		}
	}
}
