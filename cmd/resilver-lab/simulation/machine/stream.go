//go:build simulation

package machine

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"syscall"
	"time"
)

const (
	// keepAliveTimeout is when Go's default keep-alive gives up on a connection.
	keepAliveTimeout = 150 * time.Second
	// keepAliveIdle is when it sends its first probe, which a rebooted host answers with a reset.
	keepAliveIdle = 15 * time.Second

	minRetransmit = 200 * time.Millisecond
	maxRetransmit = 3 * time.Second
)

// stream is one end of a TCP or Unix connection. Its buffers have no limit, so a write never blocks.
type stream struct {
	handle
	peer          *stream
	local, remote net.Addr
	port          uint16 // the server's

	received bytes.Buffer
	eof      bool
	err      syscall.Errno // why the connection has failed; 0 if it has not

	// jitter is not the machine's generator, because net/http closes connections in the order of their addresses.
	jitter     *rand.Rand
	inFlight   []segment
	sentEOF    bool
	retransmit time.Duration

	ackTimeout  time.Duration
	brokenSince time.Time // since when packets are lost in either direction

	readDeadline, writeDeadline time.Time
}

// segment is data on its way to the peer. Without data it ends the stream.
type segment struct {
	data      []byte
	arrivesAt time.Time
}

func (s *stream) LocalAddr() net.Addr  { return s.local }
func (s *stream) RemoteAddr() net.Addr { return s.remote }

func (s *stream) isRemote() bool { return s.owner.Host != s.peer.owner.Host }

func (s *stream) Read(p []byte) (int, error) {
	for {
		switch {
		case s.closed:
			return 0, net.ErrClosed
		case hasPassed(s.readDeadline):
			return 0, os.ErrDeadlineExceeded
		case s.received.Len() > 0 || len(p) == 0:
			return s.received.Read(p)
		case s.eof:
			return 0, io.EOF
		case s.err != 0:
			return 0, os.NewSyscallError("read", s.err)
		}

		if s.readDeadline.IsZero() {
			<-s.changed.next()
			continue
		}
		timer := time.NewTimer(time.Until(s.readDeadline))
		select {
		case <-s.changed.next():
		case <-timer.C:
		}
		timer.Stop()
	}
}

func (s *stream) Write(p []byte) (int, error) {
	if !s.owner.Running() { // it has killed or frozen itself
		Yield()
	}
	switch {
	case s.closed:
		return 0, net.ErrClosed
	case hasPassed(s.writeDeadline):
		return 0, os.ErrDeadlineExceeded
	case s.err != 0:
		return 0, os.NewSyscallError("write", s.err)
	case s.sentEOF, !s.isRemote() && s.peer.closed:
		return 0, os.NewSyscallError("write", syscall.EPIPE)
	case len(p) > 0:
		s.send(p)
	}
	return len(p), nil
}

func (s *stream) send(data []byte) {
	if !s.isRemote() {
		s.peer.receive(data)
		return
	}
	latency := s.owner.Host.m.latency(s.jitter, s.owner.Host, s.peer.owner.Host, s.port)
	s.inFlight = append(s.inFlight, segment{bytes.Clone(data), Now().Add(latency)})
	if len(s.inFlight) == 1 {
		After(latency, s.deliver)
	}
}

// deliver passes the segments that are due to the peer. It runs again for as long as any are in flight.
func (s *stream) deliver() {
	from, to := s.owner.Host, s.peer.owner.Host
	if s.err != 0 && s.retransmit > 0 { // what is on its way arrives, but nothing is sent again
		s.inFlight = nil
		return
	}
	if !from.m.reaches(from, to, s.port) || s.retransmit > 0 && !from.Running() {
		if s.closed && s.retransmit == maxRetransmit && from.m.rand.IntN(30) == 0 {
			s.err = syscall.ETIMEDOUT // the kernel gives up on a closed socket
		}
		s.retransmit = min(max(2*s.retransmit, minRetransmit), maxRetransmit)
		After(s.retransmit, s.deliver)
		return
	}

	s.retransmit = 0
	for len(s.inFlight) > 0 && !s.inFlight[0].arrivesAt.After(Now()) {
		data := s.inFlight[0].data
		s.inFlight = s.inFlight[1:]
		if s.peer.closed && data != nil && from.m.reaches(to, from, s.port) {
			s.fail(syscall.ECONNRESET)
		}
		s.peer.receive(data)
	}
	if len(s.inFlight) > 0 {
		After(s.inFlight[0].arrivesAt.Sub(Now()), s.deliver)
	}
}

func (s *stream) receive(data []byte) {
	if s.closed || s.err != 0 {
		return
	}
	s.received.Write(data)
	s.eof = s.eof || data == nil
	s.changed.notify()
}

func (s *stream) fail(err syscall.Errno) {
	if s.err == 0 {
		s.err = err
		s.changed.notify()
	}
}

// hasExpired reports whether the kernel would give up on the connection now. It must be called every second.
func (s *stream) hasExpired() bool {
	from, to := s.owner.Host, s.peer.owner.Host
	if !s.isRemote() || s.err != 0 || !from.Running() {
		return false
	}

	connected := from.m.reaches(from, to, s.port) && from.m.reaches(to, from, s.port)
	peerHasFailed := s.peer.err != 0 // it has sent nothing, and would answer a keep-alive probe with a reset
	switch {
	case connected && !peerHasFailed:
		s.brokenSince = time.Time{}
		return false
	case s.brokenSince.IsZero():
		s.brokenSince = Now()
	}
	broken := Now().Sub(s.brokenSince)
	return broken >= s.ackTimeout || connected && broken >= keepAliveIdle
}

// CloseWrite is shutdown(SHUT_WR).
func (s *stream) CloseWrite() error {
	if !s.sentEOF {
		s.sentEOF = true
		s.send(nil)
	}
	return nil
}

func (s *stream) Close() error {
	if err := s.release(); err != nil {
		return err
	}
	if !s.owner.Host.on {
		s.fail(syscall.ECONNRESET)
		return nil
	}
	return s.CloseWrite()
}

// CheckIdle fails if the connection has ended, or has unread data.
func (s *stream) CheckIdle() error {
	switch {
	case s.closed:
		return net.ErrClosed
	case s.received.Len() > 0:
		return errors.New("unexpected data")
	case s.eof:
		return io.EOF
	case s.err != 0:
		return s.err
	}
	return nil
}

func (s *stream) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

func (s *stream) SetReadDeadline(t time.Time) error {
	s.readDeadline = monotonic(t)
	s.changed.notify()
	return nil
}

func (s *stream) SetWriteDeadline(t time.Time) error {
	s.writeDeadline = monotonic(t)
	return nil
}

// monotonic converts a deadline, so that a later step of the wall clock does not move it.
func monotonic(t time.Time) time.Time {
	if t.IsZero() {
		return t
	}
	return time.Now().Add(max(time.Until(t), 0))
}

func hasPassed(deadline time.Time) bool { return !deadline.IsZero() && time.Until(deadline) <= 0 }
