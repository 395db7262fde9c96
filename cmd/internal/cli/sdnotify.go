package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	sd "github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sys/unix"
)

// sdNotifier reports the state of this process to systemd with sd_notify(3), and keeps the HTTP port open across
// restarts. Its notifications do nothing if systemd has not started the process.
type sdNotifier struct {
	logger   *slog.Logger
	listener net.Listener // the HTTP listener, which stays open for the next sidecar in this process
	address  string       // the listener's configured address
}

// ready tells systemd that all parts of the service are running. It also raises systemd's watchdog timeout to five
// heartbeat intervals, if the timeout is shorter.
func (n *sdNotifier) ready(heartbeatInterval time.Duration) {
	timeout, err := sd.SdWatchdogEnabled(false)
	if err != nil {
		n.logger.Warn("cannot parse the service manager's watchdog settings", "error", err)
	}

	state := sd.SdNotifyReady
	minTimeout := 5 * heartbeatInterval
	if timeout > 0 && timeout < minTimeout {
		n.logger.Warn("WatchdogSec is too short for probe.interval; extending it", "given", timeout, "now", minTimeout)
		state += fmt.Sprintf("\nWATCHDOG_USEC=%d", minTimeout.Microseconds())
	}
	n.notify(state)
}

// heartbeat tells systemd's watchdog that the main loop is still running.
func (n *sdNotifier) heartbeat() { n.notify(sd.SdNotifyWatchdog) }

// stopping tells systemd that the service is shutting down.
func (n *sdNotifier) stopping() { n.notify(sd.SdNotifyStopping) }

// notify sends systemd a message in the format of sd_notify(3), such as "READY=1". A failure is only logged.
func (n *sdNotifier) notify(state string) {
	if _, err := sd.SdNotify(false, state); err != nil {
		n.logger.Debug("cannot notify the service manager", "state", state, "error", err)
	}
}

// listen returns a listener for the sidecar's HTTP port. The socket is shared with systemd, which keeps it open while
// this process restarts. A load balancer's health check then waits instead of being refused, so an upgrade of the
// sidecar does not take the node out of service. The unit needs FileDescriptorStoreMax= for this.
func (n *sdNotifier) listen(address string) (net.Listener, error) {
	if n.listener == nil {
		listener, err := n.restoreOrListen(activation.FilesWithNames(), address)
		if err != nil {
			return nil, err
		}
		n.listener = listener
		n.address = address
	}
	return duplicateListener(n.listener)
}

// closeIfAddressChanged closes the HTTP listener if it was opened for a different address, and removes it from
// systemd's file descriptor store. This frees the old port after the configuration key http.listen has changed.
func (n *sdNotifier) closeIfAddressChanged(address string) {
	switch {
	case n.listener == nil && address == "": // listen will not be called, but an earlier process may have stored a socket
		n.restore(activation.FilesWithNames(), address)
	case n.listener != nil && n.address != address:
		n.discard(fdStoreName(n.address), n.listener)
		n.listener = nil
	}
}

// discard closes a listener, which may be nil, and removes it from systemd's file descriptor store. systemd closes its
// copy only some time later. So the socket is shut down first, which frees the port at once.
func (n *sdNotifier) discard(name string, listener net.Listener) {
	if tcp, ok := listener.(*net.TCPListener); ok {
		if rawConn, err := tcp.SyscallConn(); err == nil {
			// If this fails, listening on the same port reports it.
			_ = rawConn.Control(func(fd uintptr) { _ = unix.Shutdown(int(fd), unix.SHUT_RDWR) })
		}
	}
	if listener != nil {
		_ = listener.Close()
	}
	n.notify("FDSTOREREMOVE=1\nFDNAME=" + name)
}

// close closes this process's copy of the listener. systemd keeps the socket open for the next process.
func (n *sdNotifier) close() {
	if n.listener != nil {
		_ = n.listener.Close()
	}
}

// duplicateListener returns a second listener on the same socket. Closing it leaves the original open.
func duplicateListener(listener net.Listener) (net.Listener, error) {
	tcp, ok := listener.(*net.TCPListener)
	if !ok {
		return listener, nil
	}

	file, err := tcp.File()
	if err != nil {
		return nil, fmt.Errorf("reuse the listening socket: %w", err)
	}
	defer func() { _ = file.Close() }()
	return net.FileListener(file)
}

// fdStoreName returns the name of the listener in systemd's file descriptor store, which does not allow colons.
func fdStoreName(address string) string { return "http-" + strings.ReplaceAll(address, ":", "_") }

// restore returns the listener for address, if it is among the sockets that an earlier process has left in systemd's file
// descriptor store, and otherwise nil. Any other socket is from an earlier configuration, and is discarded.
func (n *sdNotifier) restore(stored map[string][]*os.File, address string) (restored net.Listener) {
	for name, files := range stored {
		for _, file := range files {
			listener, err := net.FileListener(file)
			_ = file.Close() // the listener has its own descriptor
			if err == nil && name == fdStoreName(address) {
				restored = listener
			} else {
				n.discard(name, listener)
			}
		}
	}
	return restored
}

// restoreOrListen returns a TCP listener for address. It reuses one of the stored sockets if it can. Otherwise it opens a
// new listener, and adds that to systemd's file descriptor store.
func (n *sdNotifier) restoreOrListen(stored map[string][]*os.File, address string) (net.Listener, error) {
	if listener := n.restore(stored, address); listener != nil {
		return listener, nil
	}

	listener, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", address)
	if err != nil {
		return nil, err
	}
	if err := storeListener(fdStoreName(address), listener); err != nil {
		n.logger.Debug("cannot store the listening socket in the service manager", "error", err)
	}
	return listener, nil
}

// storeListener passes a listener to systemd's file descriptor store; see FDSTORE in sd_notify(3). It does nothing
// without systemd.
func storeListener(name string, listener net.Listener) (err error) {
	notifyPath := os.Getenv("NOTIFY_SOCKET")
	tcp, ok := listener.(*net.TCPListener)
	if notifyPath == "" || !ok {
		return nil
	}

	rawConn, err := tcp.SyscallConn() // File.Fd would switch the socket to blocking mode, and Accept would never return
	if err != nil {
		return fmt.Errorf("find the port's descriptor: %w", err)
	}

	notifyFD, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("reach the service manager: %w", err)
	}
	defer func() { err = errors.Join(err, unix.Close(notifyFD)) }()

	var sendErr error
	err = rawConn.Control(func(fd uintptr) {
		message := []byte("FDSTORE=1\nFDNAME=" + name)
		sendErr = unix.Sendmsg(notifyFD, message, unix.UnixRights(int(fd)), &unix.SockaddrUnix{Name: notifyPath}, 0)
	})
	return errors.Join(err, sendErr)
}
