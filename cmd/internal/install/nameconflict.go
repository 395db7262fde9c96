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

// refuseNameConflict: a cluster has one node of each name. Two would take turns in it, and
// the rules of the cluster would hold for neither.
func (p *planner) refuseNameConflict(ctx context.Context) error {
	if p.Bundle == nil {
		return nil
	}
	at := firstRemoteHost(ctx, p.peers.NameConflicts, localAddresses())
	// Behind a translated address a machine does not know its own.
	if at == "" || at == p.Config.Cluster.Advertise && p.sidecarRunsLocally(ctx) {
		return nil
	}
	return fmt.Errorf("%s is already running on another host, at %s. If this host is a new node, create its own bundle with `%s` and install that. If it replaces %s, first stop the sidecar on the old host: `sudo systemctl disable --now resilver`",
		p.Node, at, quote.Shell("resilver", "setup", "--cluster", p.Bundle.Cluster, "--add", "NODE=ADDRESS"), p.Node)
}

// firstRemoteHost is the first of some addresses, host:port, that is not of this machine,
// without its port; empty where all are.
func firstRemoteHost(ctx context.Context, addresses []string, local []net.IP) string {
	for _, address := range addresses {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			continue
		}
		if !slices.ContainsFunc(bundle.Resolve(ctx, host), func(ip net.IP) bool { return slices.ContainsFunc(local, ip.Equal) }) {
			return host
		}
	}
	return ""
}

// sidecarRunsLocally says that a sidecar of this node's name runs on this machine.
func (p *planner) sidecarRunsLocally(ctx context.Context) bool {
	daemon, err := admin.Dial(p.Config.Admin.Socket)
	if err != nil {
		return false
	}
	status, err := daemon.Status(ctx)
	return err == nil && status.Node == p.Node
}
