package container

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/prometheus/procfs"

	"resilver/watchdog/sys/retry"
)

// pageVariable names a port on which the container's host sees the status page as a client inside the container would.
// The sidecar's own HTTP port cannot be used for that, because users publish it to load balancers. If Docker forwards a
// published port through a proxy, remote clients also appear to come from the host's address.
const pageVariable = "RESILVER_PAGE_PORT"

// listenForHost opens the port in RESILVER_PAGE_PORT, through which the container's host reaches the status page. It
// returns nil if that variable is not set, or if the sidecar serves no status page.
func (n *node) listenForHost(ctx context.Context) (net.Listener, error) {
	port := n.environ(pageVariable)
	if port == "" || n.cfg.HTTP.Listen == "" {
		return nil, nil
	}

	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp4", ":"+port)
	if err != nil {
		return nil, fmt.Errorf("listen at %s: %w", pageVariable, err)
	}
	return listener, nil
}

// tunnel forwards connections to the sidecar's HTTP address, as `ssh -L` would, until ctx is cancelled. It closes
// connections that do not come from an allowed address. The sidecar still decides what the status page shows.
func tunnel(ctx context.Context, listener net.Listener, sidecarAddress string, allowed func() []netip.Addr) {
	var connections sync.WaitGroup
	defer connections.Wait()
	stop := context.AfterFunc(ctx, func() { _ = listener.Close() })
	defer stop()

	for ctx.Err() == nil {
		conn, err := listener.Accept()
		if err != nil {
			_ = retry.Wait(ctx, pollInterval)
			continue
		}

		remote, isTCP := conn.RemoteAddr().(*net.TCPAddr)
		if !isTCP || !slices.Contains(allowed(), remote.AddrPort().Addr().Unmap()) {
			_ = conn.Close()
			continue
		}
		connections.Go(func() { proxyConnection(ctx, conn, sidecarAddress) })
	}
}

// proxyConnection copies data between a client and the sidecar until either closes its connection. The sidecar limits
// the number and the duration of connections.
func proxyConnection(ctx context.Context, client net.Conn, sidecarAddress string) {
	upstream, err := (&net.Dialer{}).DialContext(ctx, "tcp", sidecarAddress) // dialing 0.0.0.0 uses the loopback interface
	if err != nil {
		_ = client.Close()
		return
	}

	closeBoth := func() {
		_ = client.Close()
		_ = upstream.Close()
	}
	stop := context.AfterFunc(ctx, closeBoth)
	defer stop()

	var requests sync.WaitGroup
	requests.Go(func() {
		_, _ = io.Copy(upstream, client)
		closeBoth()
	})
	_, _ = io.Copy(client, upstream)
	closeBoth()
	requests.Wait()
}

// hostAddresses returns the container's default gateways, which are the host's addresses in the container's networks.
// If the host publishes a container's port on its loopback interface, connections to that port have one of these source
// addresses. The routes are read at each call, because a running container can be connected to other networks.
func hostAddresses() []netip.Addr {
	procFS, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	routes, _ := procFS.NetRoute() // an error leaves the result empty

	var gateways []netip.Addr
	for _, route := range routes {
		if route.Destination == 0 && route.Gateway != 0 {
			gateways = append(gateways, netip.AddrFrom4([4]byte(binary.NativeEndian.AppendUint32(nil, route.Gateway))))
		}
	}
	return gateways
}
