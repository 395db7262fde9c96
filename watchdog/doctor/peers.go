package doctor

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// Peer holds the results of querying another node.
type Peer struct {
	Node       string            // empty for an address in cluster.join that has never responded
	Arbiter    bool              // it has no mysqld
	Alive      bool              // according to gossip
	PortChecks []model.PortCheck // from this node to the peer
	Err        string            // why it did not respond
	Response   *model.PeerCheck  // nil if it did not respond

	// The results of logging in with the replication account; nil if no login was attempted.
	Login     *model.LoginResult // from this node to the peer's server
	LoginHere *model.LoginResult // from the peer to this node's server

	// SentAt and ReceivedAt time the request by this node's clock.
	SentAt, ReceivedAt time.Time
}

// HasSettings reports whether the peer has answered with the settings of its mysqld.
func (p *Peer) HasSettings() bool { return p.Response != nil && p.Response.Err == "" && !p.Arbiter }

// maxSkew is the largest tolerated difference between two nodes' clocks.
const maxSkew = 2 * time.Second

// checkPeer adds findings on the peer p: whether it and localNode reach each other's ports, whether its mysqld options
// could be read, and whether the two clocks agree. An unreachable peer gets a single finding, which is a failure if
// there is no quorum.
func (f *Findings) checkPeer(localNode string, p Peer, quorum bool) {
	anyPortOpen := slices.ContainsFunc(p.PortChecks, func(c model.PortCheck) bool { return c.Err == "" || c.Connected })
	if p.Node == "" || !p.Alive || !anyPortOpen && p.Response == nil {
		f.addUnreachablePeer(localNode, p, quorum)
		return
	}

	outboundOK := f.checkPorts(localNode, p.Node, p.Node, p.PortChecks)
	if p.Response == nil {
		if outboundOK {
			f.add("ports", admin.Warn, p.Node, fmt.Sprintf("%s did not respond: %s", p.Node, p.Err), fmt.Sprintf("see `journalctl -u resilver` on %s", p.Node))
		}
		return
	}

	inboundOK := f.checkPorts(p.Node, localNode, p.Node, p.Response.PortChecks)
	if outboundOK && inboundOK {
		f.add("ports", model.Pass, p.Node, fmt.Sprintf("%s and %s reach each other on %s", localNode, p.Node, formatPorts(p.PortChecks)), "")
	}
	if p.Response.Err != "" {
		f.add("options", admin.Warn, p.Node, fmt.Sprintf("could not read the mysqld options of %s: %s", p.Node, p.Response.Err),
			fmt.Sprintf("run `resilver doctor` on %s", p.Node))
	}
	f.checkClock(localNode, p)
}

// checkClock warns if the clocks of the peer p and of localNode differ by more than maxSkew plus the uncertainty of the
// measurement. Otherwise it adds a passing finding.
func (f *Findings) checkClock(localNode string, p Peer) {
	ahead, uncertainty := clockSkew(p)
	if ahead.Abs()-uncertainty <= maxSkew {
		f.add("clock", model.Pass, p.Node, fmt.Sprintf("the clocks of %s and %s agree", localNode, p.Node), "")
		return
	}

	direction := "ahead of"
	if ahead < 0 {
		direction = "behind"
	}
	f.add("clock", admin.Warn, p.Node, fmt.Sprintf("the clock of %s is %s %s that of %s", p.Node, ahead.Abs().Round(100*time.Millisecond), direction, localNode),
		"check time synchronization with `timedatectl` on both hosts")
}

// clockSkew estimates how far a peer's clock is ahead of this node's. The uncertainty is half of the network's
// round-trip time.
func clockSkew(p Peer) (ahead, uncertainty time.Duration) {
	processing := p.Response.Time.Sub(p.Response.ReceivedAt.Time)
	roundTrip := p.ReceivedAt.Sub(p.SentAt) - processing
	oneWay := max(0, roundTrip/2)
	return p.Response.Time.Add(oneWay).Sub(p.ReceivedAt), oneWay
}

// checkPorts adds a finding for each failed connection test in checks, and returns true if none has failed. The tests
// connected from fromNode to toNode. peer is whichever of the two is not the local node, and the findings are
// attributed to it.
func (f *Findings) checkPorts(fromNode, toNode, peer string, checks []model.PortCheck) bool {
	allReachable := true
	for _, c := range checks {
		if c.Err == "" {
			continue
		}
		allReachable = false

		// A blocked gossip port is only a warning, because the other nodes relay the gossip between these two.
		verdict := admin.Warn
		if c.Port == model.PortPeer {
			verdict = model.Fail
		}
		text := fmt.Sprintf("%s cannot reach the %s port of %s, %s %s: %s", fromNode, c.Port, toNode, c.Net, c.Address, portFailureReason(c))
		f.add("ports", verdict, peer, text, portFailureHint(c, fromNode, toNode))
	}
	return allReachable
}

// portFailureReason shortens the error of a failed port check for a message.
func portFailureReason(check model.PortCheck) string {
	for _, timeout := range []string{"i/o timeout", "deadline exceeded", "timed out"} {
		if strings.Contains(check.Err, timeout) {
			return "no response"
		}
	}
	return connectErrorCause(check.Err)
}

// connectErrorCause returns the part of a dial error after "connect: ", such as "connection refused". Other errors are
// returned unchanged.
func connectErrorCause(err string) string {
	if _, cause, found := strings.CutLast(err, "connect: "); found {
		return cause
	}
	return err
}

// portFailureHint says how to fix a failed port check.
func portFailureHint(check model.PortCheck, from, to string) string {
	switch {
	case strings.Contains(check.Err, "refused"):
		return fmt.Sprintf("nothing is listening on that port; start resilver on %s, and check cluster.bind, cluster.advertise and cluster.%s_port", to, check.Port)
	case check.Connected && strings.Contains(check.Err, "expired"):
		return "renew the expired certificate, which `resilver status` names; if it names none, check the clocks of " + from + " and " + to
	case check.Connected && check.Port == model.PortPeer:
		return "run `resilver certs show` on " + from + " and " + to + ", and check that the same CA issued both certificates"
	case check.Connected:
		return "use the same cluster.name and the same key in cluster.gossip_key_file on " + from + " and " + to
	}

	_, port, _ := net.SplitHostPort(check.Address)
	return fmt.Sprintf("allow connections from %s to port %s/%s on %s in the host and network firewalls", from, port, check.Net, to)
}

// addUnreachablePeer adds a finding for a peer whose sidecar does not respond to localNode. The finding is a warning
// while the cluster has quorum, and a failure otherwise.
func (f *Findings) addUnreachablePeer(localNode string, p Peer, quorum bool) {
	host := p.Node
	text := "the sidecar on " + p.Node + " is unreachable"
	if p.Node == "" {
		host = p.PortChecks[0].Address
		text = "no sidecar has ever responded at " + host + ", which is in cluster.join"
	}

	hint := fmt.Sprintf("see `systemctl status resilver` on %s", host)
	if i := slices.IndexFunc(p.PortChecks, func(c model.PortCheck) bool { return c.Err != "" }); i >= 0 {
		text += ": " + portFailureReason(p.PortChecks[i])
		hint = portFailureHint(p.PortChecks[i], localNode, host)
	}
	hint += fmt.Sprintf("; if that host is permanently gone, run `resilver node remove %s`", quote.Shell(cmp.Or(p.Node, "NODE")))

	verdict := admin.Warn
	if !quorum {
		verdict = model.Fail
	}
	f.add("peers", verdict, p.Node, text, hint)
}

// formatPorts lists the checked ports, such as "tcp 7374, tcp 7373 and udp 7373".
func formatPorts(checks []model.PortCheck) string {
	var ports []string
	for _, c := range checks {
		_, port, _ := net.SplitHostPort(c.Address)
		ports = append(ports, c.Net+" "+port)
	}
	return joinNames(ports)
}
