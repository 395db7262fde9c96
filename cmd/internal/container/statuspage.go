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
// It is separate from the sidecar's port, which users publish to load balancers. If Docker forwards that port through a
// proxy, remote clients also appear to come from the host's address.
const pageVariable = "RESILVER_PAGE_PORT"

// listenForHost opens that port; nil where none is asked for, or there is no page.
func (n *node) listenForHost(ctx context.Context) (net.Listener, error) {
	port := n.environ(pageVariable)
	if port == "" || n.cfg.HTTP.Listen == "" {
		return nil, nil
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp4", ":"+port)
	if err != nil {
		return nil, fmt.Errorf("listen at %s: %w", pageVariable, err)
	}
	return l, nil
}

// tunnel passes connections on to the sidecar's port until ctx ends, as `ssh -L` does for a
// machine: what the page shows to whom is decided there. Others than the host are hung up on.
func tunnel(ctx context.Context, l net.Listener, to string, hosts func() []netip.Addr) {
	var open sync.WaitGroup
	defer open.Wait()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	for ctx.Err() == nil {
		conn, err := l.Accept()
		if err != nil {
			_ = retry.Wait(ctx, pollInterval)
			continue
		}
		if from, is := conn.RemoteAddr().(*net.TCPAddr); !is || !slices.Contains(hosts(), from.AddrPort().Addr().Unmap()) {
			_ = conn.Close()
			continue
		}
		open.Go(func() { proxyConnection(ctx, conn, to) })
	}
}

// proxyConnection lasts until either side has ended; the sidecar bounds how many do, and how long.
func proxyConnection(ctx context.Context, outer net.Conn, to string) {
	inner, err := (&net.Dialer{}).DialContext(ctx, "tcp", to) // 0.0.0.0 is reached by loopback
	if err != nil {
		_ = outer.Close()
		return
	}
	hangUp := func() { _, _ = outer.Close(), inner.Close() }
	defer context.AfterFunc(ctx, hangUp)()
	var asks sync.WaitGroup
	asks.Go(func() { _, _ = io.Copy(inner, outer); hangUp() })
	_, _ = io.Copy(outer, inner)
	hangUp()
	asks.Wait()
}

// hostAddresses are the host's addresses in the container's networks: what it publishes on its
// loopback comes from there. They are read each time, as a container may be given other networks.
func hostAddresses() []netip.Addr {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	routes, _ := fs.NetRoute() // then nobody is let in
	var all []netip.Addr
	for _, r := range routes {
		if r.Destination == 0 && r.Gateway != 0 {
			all = append(all, netip.AddrFrom4([4]byte(binary.NativeEndian.AppendUint32(nil, r.Gateway))))
		}
	}
	return all
}
