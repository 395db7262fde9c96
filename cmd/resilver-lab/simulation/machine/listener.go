//go:build simulation

package machine

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// synRetries is how often Linux repeats a connection attempt, at doubling intervals.
const synRetries = 6

// listener is a listening TCP or Unix socket. The kernel accepts connections even while its process is frozen.
type listener struct {
	handle
	addr    net.Addr
	unbind  func()
	backlog []*stream
}

func (p *Process) listenTCP(local *net.TCPAddr) (*listener, error) {
	l := &listener{}
	addr, err := p.Host.bind(port{number: uint16(local.Port)}, l)
	if err != nil {
		return nil, err
	}
	l.addr = &net.TCPAddr{IP: local.IP, Port: int(addr.Port())}
	l.unbind = func() { delete(p.Host.ports, port{number: addr.Port()}) }
	l.open(p, l)
	return l, nil
}

// listenUnix creates a real socket file, because programs examine and rename it. Nothing listens on it.
func (p *Process) listenUnix(local *net.UnixAddr) (*listener, error) {
	if err := syscall.Mknod(local.Name, syscall.S_IFSOCK|0o777, 0); err != nil {
		if errors.Is(err, syscall.EEXIST) {
			err = syscall.EADDRINUSE
		}
		return nil, os.NewSyscallError("bind", err)
	}
	info, err := os.Stat(local.Name)
	if err := errors.Join(err, os.Chtimes(local.Name, time.Now(), time.Now())); err != nil {
		return nil, err
	}

	listeners := p.Host.m.unixListeners
	l := &listener{addr: local, unbind: func() { delete(listeners, inodeOf(info)) }}
	listeners[inodeOf(info)] = l
	l.open(p, l)
	return l, nil
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	for !l.closed && len(l.backlog) == 0 {
		<-l.changed.next()
	}
	if l.closed {
		return nil, net.ErrClosed
	}
	conn := l.backlog[0]
	l.backlog = l.backlog[1:]
	return conn, nil
}

func (l *listener) Close() error {
	if err := l.release(); err != nil {
		return err
	}
	l.unbind()
	for _, conn := range l.backlog {
		_ = conn.Close()
	}
	return nil
}

// connect returns the client's end of a new connection.
func (l *listener) connect(client *Process, clientAddr, serverAddr net.Addr, port uint16) *stream {
	near := &stream{local: clientAddr, remote: serverAddr, port: port, ackTimeout: keepAliveTimeout}
	far := &stream{local: serverAddr, remote: clientAddr, port: port, ackTimeout: keepAliveTimeout, peer: near}
	near.jitter, far.jitter = client.Host.m.newRand(), client.Host.m.newRand()
	near.peer = far
	near.open(client, near)
	far.open(l.owner, far)
	l.backlog = append(l.backlog, far)
	l.changed.notify()
	return near
}

func (p *Process) dialUnix(path string) (*stream, error) {
	var file syscall.Stat_t
	if err := syscall.Stat(path, &file); err != nil {
		return nil, os.NewSyscallError("connect", err)
	}
	l := p.Host.m.unixListeners[file.Ino]
	if l == nil || l.owner.Host != p.Host {
		return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
	}
	return l.connect(p, &net.UnixAddr{Name: "@", Net: "unix"}, l.addr, 0), nil
}

func (p *Process) dialTCP(ctx context.Context, addr netip.AddrPort) (*stream, error) {
	m, from, to := p.Host.m, p.Host, p.Host.route(addr.Addr())
	if to == nil {
		return nil, os.NewSyscallError("connect", syscall.EHOSTUNREACH)
	}

	wait := m.latency(m.rand, from, to, addr.Port()) + m.latency(m.rand, to, from, addr.Port())
	for attempt := 0; ; attempt++ {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(wait):
		}
		if m.reaches(from, to, addr.Port()) && m.reaches(to, from, addr.Port()) {
			break
		}
		if attempt > synRetries {
			return nil, os.NewSyscallError("connect", syscall.ETIMEDOUT)
		}
		wait = time.Second << attempt
	}

	l, listens := to.ports[port{number: addr.Port()}].(*listener)
	if !listens {
		return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
	}
	clientIP := from.Addr
	if addr.Addr().Unmap().IsLoopback() {
		clientIP = addr.Addr()
	}
	clientAddr := net.TCPAddrFromAddrPort(netip.AddrPortFrom(clientIP, from.nextPort()))
	return l.connect(p, clientAddr, net.TCPAddrFromAddrPort(addr), addr.Port()), nil
}
