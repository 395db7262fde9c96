package install

import (
	"context"
	"fmt"
	"net"
	"slices"

	"resilver/cmd/internal/bundle"
	"resilver/config/quote"
	"resilver/watchdog/admin"
)

// refuseNameConflict refuses the bundle if a sidecar with this node's name is running on another host. The two would
// keep replacing each other in the cluster, and its safety rules would hold for neither.
func (p *planner) refuseNameConflict(ctx context.Context) error {
	if p.Bundle == nil {
		return nil
	}

	host := firstRemoteHost(ctx, p.peers.NameConflicts, localAddresses())
	if host == "" {
		return nil
	}
	// Behind NAT, the node's own advertised address is not a local one.
	if host == p.Config.Cluster.Advertise && p.sidecarRunsLocally(ctx) {
		return nil
	}

	return fmt.Errorf("%s is already running on another host, at %s. If this host is a new node, create its own bundle with `%s` and install that. If it replaces %s, first stop the sidecar on the old host: `sudo systemctl disable --now resilver`",
		p.Node, host, quote.Shell("resilver", "setup", "--cluster", p.Bundle.Cluster, "--add", "NODE=ADDRESS"), p.Node)
}

// firstRemoteHost returns the host of the first host:port address that does not resolve to a local IP address. It
// returns "" if all addresses are local.
func firstRemoteHost(ctx context.Context, addresses []string, localIPs []net.IP) string {
	isLocalIP := func(ip net.IP) bool { return slices.ContainsFunc(localIPs, ip.Equal) }
	for _, address := range addresses {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			continue
		}
		if !slices.ContainsFunc(bundle.Resolve(ctx, host), isLocalIP) {
			return host
		}
	}
	return ""
}

// sidecarRunsLocally reports whether a sidecar with this node's name is running on this host.
func (p *planner) sidecarRunsLocally(ctx context.Context) bool {
	daemon, err := admin.Dial(p.Config.Admin.Socket)
	if err != nil {
		return false
	}
	status, err := daemon.Status(ctx)
	return err == nil && status.Node == p.Node
}
