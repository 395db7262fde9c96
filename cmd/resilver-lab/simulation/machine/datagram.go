//go:build simulation

package machine

import (
	"bytes"
	"errors"
	"net"
	"time"
)

// receiveQueueLength is how many datagrams wait for a frozen process.
const receiveQueueLength = 256

// datagramSocket is a bound UDP socket.
type datagramSocket struct {
	handle
	addr  *net.UDPAddr
	queue []datagram
}

type datagram struct {
	from net.Addr
	data []byte
}

func (p *Process) listenUDP(local *net.UDPAddr) (*datagramSocket, error) {
	s := &datagramSocket{}
	addr, err := p.Host.bind(port{udp: true, number: uint16(local.Port)}, s)
	if err != nil {
		return nil, err
	}
	s.addr = net.UDPAddrFromAddrPort(addr)
	s.open(p, s)
	return s, nil
}

func (s *datagramSocket) LocalAddr() net.Addr { return s.addr }

func (s *datagramSocket) ReadFrom(p []byte) (int, net.Addr, error) {
	for !s.closed && len(s.queue) == 0 {
		<-s.changed.next()
	}
	if s.closed {
		return 0, nil, net.ErrClosed
	}
	next := s.queue[0]
	s.queue = s.queue[1:]
	return copy(p, next.data), next.from, nil
}

func (s *datagramSocket) WriteTo(p []byte, addr net.Addr) (int, error) {
	if s.closed {
		return 0, net.ErrClosed
	}
	target := addr.(*net.UDPAddr).AddrPort()
	from, to := s.owner.Host, s.owner.Host.route(target.Addr())
	if to == nil {
		return len(p), nil
	}

	packet := datagram{s.addr, bytes.Clone(p)}
	After(from.m.latency(from.m.rand, from, to, target.Port()), func() {
		receiver, bound := to.ports[port{udp: true, number: target.Port()}].(*datagramSocket)
		if bound && from.m.reaches(from, to, target.Port()) && len(receiver.queue) < receiveQueueLength {
			receiver.queue = append(receiver.queue, packet)
			receiver.changed.notify()
		}
	})
	return len(p), nil
}

func (s *datagramSocket) Close() error {
	if err := s.release(); err != nil {
		return err
	}
	delete(s.owner.Host.ports, port{udp: true, number: uint16(s.addr.Port)})
	return nil
}

func (*datagramSocket) SetDeadline(time.Time) error      { return errors.ErrUnsupported }
func (*datagramSocket) SetReadDeadline(time.Time) error  { return errors.ErrUnsupported }
func (*datagramSocket) SetWriteDeadline(time.Time) error { return errors.ErrUnsupported }
