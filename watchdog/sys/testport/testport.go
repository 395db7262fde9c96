// Package testport reserves loopback ports for tests that need a port number before they
// listen on it, that restart a server on the same port, or that need a port to stay closed.
//
// Listening on port 0 and closing the listener is not enough: the kernel may give that port
// to any other socket, and many test processes run at once.
package testport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"syscall"
	"testing"
)

const (
	firstPort = 10000 // above the default ports of mysqld and the sidecar
	lastPort  = 65535
)

// Port returns a free loopback port that stays reserved until this process exits; see [Reserve]. It fails the test if
// there is none.
func Port(t testing.TB) int {
	t.Helper()
	port, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// Address reserves a port and returns it as 127.0.0.1:PORT.
func Address(t testing.TB) string {
	t.Helper()
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(Port(t)))
}

// Reserve returns a port that is free for TCP and UDP on 127.0.0.1. Until this process exits,
// Reserve returns it to no other caller in any process. The port is outside the ephemeral
// range, so the kernel does not assign it either, unless that range leaves no free port.
func Reserve() (int, error) {
	low, high, err := ephemeralRange()
	if err != nil {
		return 0, err
	}

	// The random order makes it unlikely to get a port that an earlier test process used.
	var preferred, ephemeral []int
	for _, offset := range rand.Perm(lastPort - firstPort + 1) {
		if port := firstPort + offset; port < low || port > high {
			preferred = append(preferred, port)
		} else {
			ephemeral = append(ephemeral, port)
		}
	}
	return reserveFirst(append(preferred, ephemeral...))
}

func ephemeralRange() (low, high int, err error) {
	text, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err != nil {
		return 0, 0, fmt.Errorf("read the ephemeral port range: %w", err)
	}
	if _, err := fmt.Sscan(string(text), &low, &high); err != nil {
		return 0, 0, fmt.Errorf("parse the ephemeral port range: %w", err)
	}
	return low, high, nil
}

// reserveFirst reserves and returns the first of ports that is neither in use nor reserved.
func reserveFirst(ports []int) (int, error) {
	for _, port := range ports {
		err := reserve(port)
		if err == nil {
			return port, nil
		}
		if !errors.Is(err, syscall.EADDRINUSE) {
			return 0, fmt.Errorf("reserve port %d: %w", port, err)
		}
	}
	return 0, errors.New("reserve a port: all ports are in use")
}

// reserve takes a lock on port that other test processes respect, and checks that the port is free for TCP and UDP on
// 127.0.0.1. If it is, the lock is kept until this process exits. The error is EADDRINUSE if the port is reserved or in
// use.
func reserve(port int) error {
	// Block forks: a child that is forked while a probe socket below is open would keep the port bound until its exec.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()

	// The lock is an abstract socket that is never closed. Like the port, it belongs to the
	// network namespace, and the kernel releases it even if the process is killed.
	name := &syscall.SockaddrUnix{Name: "@resilver-test-port-" + strconv.Itoa(port)}
	lock, err := bind(syscall.AF_UNIX, syscall.SOCK_STREAM, name)
	if err != nil {
		return err
	}

	for _, socketType := range []int{syscall.SOCK_STREAM, syscall.SOCK_DGRAM} {
		probe, err := bind(syscall.AF_INET, socketType, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port})
		if err != nil {
			_ = syscall.Close(lock)
			return err
		}
		_ = syscall.Close(probe)
	}
	return nil
}

// bind creates a socket, binds it to address, and returns its file descriptor.
func bind(family, socketType int, address syscall.Sockaddr) (int, error) {
	fd, err := syscall.Socket(family, socketType|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	if err := syscall.Bind(fd, address); err != nil {
		_ = syscall.Close(fd)
		return 0, err
	}
	return fd, nil
}
