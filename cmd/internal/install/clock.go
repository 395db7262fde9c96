package install

import (
	"context"
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/gossip/peer"
)

// maxOff is how far this machine's clock may be from those of the others. `resilver
// doctor` warns from two seconds on.
const maxOff = time.Minute

// refuseClock: certificates begin and end, and the rules of the cluster go by time.
func (p *planner) refuseClock(context.Context) error {
	if p.Bundle == nil {
		return nil
	}
	// With a certificate that counts only later nobody can be asked.
	if cert, err := peer.ReadCertInfo(p.Config.Cluster.TLS.Cert); err == nil && time.Now().Before(cert.NotBefore) {
		return fmt.Errorf("%s that of the host that created the bundle. To correct it, run %s. If the other host's clock was wrong, correct that one and recreate the bundle: `%s`",
			apart(time.Until(cert.Issued)), p.setsClock(), quote.Shell("resilver", "setup", "--cluster", p.Bundle.Cluster, "--renew", p.Node))
	}
	if node, ahead := p.others.nearest(); ahead.Abs() > maxOff {
		return fmt.Errorf("%s that of %s. Correct the clock that is wrong, then retry: %s", apart(ahead), node, p.setsClock())
	}
	return nil
}

// apart says how far this machine's clock is from one that is ahead of it.
func apart(ahead time.Duration) string {
	word := "behind"
	if ahead < 0 {
		word = "ahead of"
	}
	return fmt.Sprintf("the clock of this host is %s %s", ahead.Abs().Round(time.Second), word)
}

// nearest is the node whose clock is the closest to this machine's, and how far that one
// is ahead; no node where none answers.
func (o PeerInfo) nearest() (node string, ahead time.Duration) {
	for name, by := range o.ClockOffsets {
		if node == "" || by.Abs() < ahead.Abs() {
			node, ahead = name, by
		}
	}
	return node, ahead
}

// setsClock is the command that has this machine's clock follow a time server.
func (p *planner) setsClock() string {
	if p.exists("/usr/bin/chronyc") {
		return "`sudo chronyc makestep`"
	}
	return "`sudo timedatectl set-ntp true` (it needs the package systemd-timesyncd or chrony)"
}
