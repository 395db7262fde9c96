package install

import (
	"context"
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/gossip/peer"
)

// maxClockSkew is how far this host's clock may differ from those of the other nodes. `resilver doctor` already warns
// at two seconds.
const maxClockSkew = time.Minute

// refuseClockSkew refuses a host whose clock is wrong, because certificates and the cluster's rules depend on the time.
func (p *planner) refuseClockSkew(context.Context) error {
	if p.Bundle == nil {
		return nil
	}

	// A certificate that is not yet valid also prevents asking the other nodes for their time.
	if cert, err := peer.ReadCertInfo(p.Config.Cluster.TLS.Cert); err == nil && time.Now().Before(cert.NotBefore) {
		return fmt.Errorf("%s that of the host that created the bundle. To correct it, run %s. If the other host's clock was wrong, correct that one and recreate the bundle: `%s`",
			describeClockOffset(time.Until(cert.Issued)), p.clockSyncCommand(),
			quote.Shell("resilver", "setup", "--cluster", p.Bundle.Cluster, "--renew", p.Node))
	}

	if node, offset := p.peers.closestClock(); offset.Abs() > maxClockSkew {
		return fmt.Errorf("%s that of %s. Correct the clock that is wrong, then retry: %s",
			describeClockOffset(offset), node, p.clockSyncCommand())
	}
	return nil
}

// describeClockOffset returns the start of a sentence that compares this host's clock with another one. offset is
// positive if the other clock is ahead.
func describeClockOffset(offset time.Duration) string {
	direction := "behind"
	if offset < 0 {
		direction = "ahead of"
	}
	return fmt.Sprintf("the clock of this host is %s %s", offset.Abs().Round(time.Second), direction)
}

// closestClock returns the node whose clock is closest to this host's, and how far that clock is ahead. The name is
// empty if no node has responded.
func (info PeerInfo) closestClock() (node string, offset time.Duration) {
	for name, nodeOffset := range info.ClockOffsets {
		if node == "" || nodeOffset.Abs() < offset.Abs() {
			node, offset = name, nodeOffset
		}
	}
	return node, offset
}

// clockSyncCommand returns the command that synchronizes this host's clock with a time server, formatted for a message.
func (p *planner) clockSyncCommand() string {
	if p.exists("/usr/bin/chronyc") {
		return "`sudo chronyc makestep`"
	}
	return "`sudo timedatectl set-ntp true` (it needs the package systemd-timesyncd or chrony)"
}
