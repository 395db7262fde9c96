package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/coreos/go-systemd/v22/activation"
	"golang.org/x/sys/unix"
)

// listen opens a port that the service manager keeps while the next process starts:
// who asks in between waits for its answer. A load balancer that found nobody would
// take the node out of service, for a mere upgrade of its sidecar. The unit needs
// FileDescriptorStoreMax=.
func (m *sdNotifier) listen(address string) (net.Listener, error) {
	if m.listener == nil {
		l, err := m.restoreOrListen(activation.FilesWithNames(), address)
		if err != nil {
			return nil, err
		}
		m.listener, m.address = l, address
	}
	return duplicateListener(m.listener)
}

// releaseUnlessAt lets the port go unless it is at that address.
func (m *sdNotifier) releaseUnlessAt(address string) {
	if m.listener == nil || m.address == address {
		return
	}
	_ = m.listener.Close()
	m.listener = nil
	m.notify("FDSTOREREMOVE=1\nFDNAME=" + fdStoreName(m.address))
}

// close closes it for this process; the service manager keeps it for the next.
func (m *sdNotifier) close() {
	if m.listener != nil {
		_ = m.listener.Close()
	}
}

// duplicateListener is another listener at the same port: it stays open when this one is closed.
func duplicateListener(l net.Listener) (net.Listener, error) {
	tcp, ok := l.(*net.TCPListener)
	if !ok {
		return l, nil
	}
	f, err := tcp.File()
	if err != nil {
		return nil, fmt.Errorf("reuse the listening socket: %w", err)
	}
	defer func() { _ = f.Close() }()
	return net.FileListener(f)
}

// fdStoreName is the name by which the service manager keeps the port; none may have a colon.
func fdStoreName(address string) string { return "http-" + strings.ReplaceAll(address, ":", "_") }

// restoreOrListen does so with what the service manager has kept of an earlier process.
func (m *sdNotifier) restoreOrListen(all map[string][]*os.File, address string) (net.Listener, error) {
	name := fdStoreName(address)
	for kept, files := range all {
		for _, f := range files {
			l, err := net.FileListener(f)
			_ = f.Close() // the listener has its own
			if err == nil && kept == name {
				return l, nil
			}
			if err == nil {
				_ = l.Close()
			}
			m.notify("FDSTOREREMOVE=1\nFDNAME=" + kept) // of another configuration
		}
	}
	l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", address)
	if err != nil {
		return nil, err
	}
	if err := storeListener(name, l); err != nil {
		m.logger.Debug("cannot store the listening socket in the service manager", "error", err)
	}
	return l, nil
}

// storeListener gives the service manager a listener to keep (sd_notify(3), FDSTORE).
func storeListener(name string, l net.Listener) (err error) {
	path := os.Getenv("NOTIFY_SOCKET")
	tcp, ok := l.(*net.TCPListener)
	if path == "" || !ok {
		return nil
	}
	port, err := tcp.SyscallConn() // File.Fd would have Accept block for ever
	if err != nil {
		return fmt.Errorf("find the port's descriptor: %w", err)
	}
	to, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("reach the service manager: %w", err)
	}
	defer func() { err = errors.Join(err, unix.Close(to)) }()
	var sent error
	err = port.Control(func(fd uintptr) {
		sent = unix.Sendmsg(to, []byte("FDSTORE=1\nFDNAME="+name), unix.UnixRights(int(fd)), &unix.SockaddrUnix{Name: path}, 0)
	})
	return errors.Join(err, sent)
}
