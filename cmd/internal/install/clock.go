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

// refuseClockSkew: certificates begin and end, and the rules of the cluster go by time.
func (p *planner) refuseClockSkew(context.Context) error {
	if p.Bundle == nil {
		return nil
	}
	// With a certificate that counts only later nobody can be asked.
	if cert, err := peer.ReadCertInfo(p.Config.Cluster.TLS.Cert); err == nil && time.Now().Before(cert.NotBefore) {
		return fmt.Errorf("%s that of the host that created the bundle. To correct it, run %s. If the other host's clock was wrong, correct that one and recreate the bundle: `%s`",
			describeClockOffset(time.Until(cert.Issued)), p.clockSyncCommand(), quote.Shell("resilver", "setup", "--cluster", p.Bundle.Cluster, "--renew", p.Node))
	}
	if node, ahead := p.peers.closestClock(); ahead.Abs() > maxClockSkew {
		return fmt.Errorf("%s that of %s. Correct the clock that is wrong, then retry: %s", describeClockOffset(ahead), node, p.clockSyncCommand())
	}
	return nil
}

// describeClockOffset says how far this machine's clock is from one that is ahead of it.
func describeClockOffset(ahead time.Duration) string {
	word := "behind"
	if ahead < 0 {
		word = "ahead of"
	}
	return fmt.Sprintf("the clock of this host is %s %s", ahead.Abs().Round(time.Second), word)
}

// closestClock is the node whose clock is the closest to this machine's, and how far that one
// is ahead; no node where none answers.
func (o PeerInfo) closestClock() (node string, ahead time.Duration) {
	for name, by := range o.ClockOffsets {
		if node == "" || by.Abs() < ahead.Abs() {
			node, ahead = name, by
		}
	}
	return node, ahead
}

// clockSyncCommand returns the command that synchronizes this host's clock with a time server, formatted for a message.
func (p *planner) clockSyncCommand() string {
	if p.exists("/usr/bin/chronyc") {
		return "`sudo chronyc makestep`"
	}
	return "`sudo timedatectl set-ntp true` (it needs the package systemd-timesyncd or chrony)"
}
