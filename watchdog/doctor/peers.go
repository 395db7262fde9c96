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

// Peer is what was learnt of another node by asking it.
type Peer struct {
	Node         string            // empty: an address of cluster.join that was never heard
	Arbiter      bool              // it has no mysqld
	Alive        bool              // by gossip
	PortChecks   []model.PortCheck // to it
	OlderRelease bool              // its sidecar does not know the question
	Err          string            // why it gave no answer
	Response     *model.PeerCheck  // nil: no answer
	// Login is this node's at its server, LoginHere its own at this node's; nil: there was no call for one.
	Login, LoginHere *model.LoginResult
	// SentAt and ReceivedAt are by this node's clock.
	SentAt, ReceivedAt time.Time
}

// HasSettings reports whether the peer has answered with the settings of its mysqld.
func (p *Peer) HasSettings() bool { return p.Response != nil && p.Response.Err == "" && !p.Arbiter }

// maxSkew is how far clocks may be apart.
const maxSkew = 2 * time.Second

func (f *Findings) checkPeer(self string, p Peer, quorum bool) {
	closed := !slices.ContainsFunc(p.PortChecks, func(w model.PortCheck) bool { return w.Err == "" || w.Connected })
	if p.Node == "" || !p.Alive || closed && p.Response == nil {
		f.addUnreachablePeer(self, p, quorum)
		return
	}
	ways := f.checkPorts(self, p.Node, p.Node, p.PortChecks)
	switch {
	case p.OlderRelease:
		f.add("release", admin.Warn, p.Node, fmt.Sprintf("%s runs an older resilver release, so its outgoing connections, clock and options were not checked", p.Node),
			"upgrade resilver on "+p.Node+" and restart its sidecar")
		return
	case p.Response == nil:
		if ways {
			f.add("ports", admin.Warn, p.Node, fmt.Sprintf("%s did not respond: %s", p.Node, p.Err), fmt.Sprintf("see `journalctl -u resilver` on %s", p.Node))
		}
		return
	}
	if back := f.checkPorts(p.Node, self, p.Node, p.Response.PortChecks); back && ways {
		f.add("ports", model.Pass, p.Node, fmt.Sprintf("%s and %s reach each other on %s", self, p.Node, formatPorts(p.PortChecks)), "")
	}
	if p.Response.Err != "" {
		f.add("options", admin.Warn, p.Node, fmt.Sprintf("could not read the mysqld options of %s: %s", p.Node, p.Response.Err), fmt.Sprintf("run `resilver doctor` on %s", p.Node))
	}
	ahead, unsure := clockSkew(p)
	if off := ahead.Abs() - unsure; off > maxSkew {
		word := "ahead of"
		if ahead < 0 {
			word = "behind"
		}
		f.add("clock", admin.Warn, p.Node, fmt.Sprintf("the clock of %s is %s %s that of %s", p.Node, ahead.Abs().Round(100*time.Millisecond), word, self),
			"check time synchronization with `timedatectl` on both hosts")
		return
	}
	f.add("clock", model.Pass, p.Node, fmt.Sprintf("the clocks of %s and %s agree", self, p.Node), "")
}

// clockSkew is how far the other's clock is ahead, and how wrong that may be: half of
// the time that the messages were on their way.
func clockSkew(p Peer) (ahead, unsure time.Duration) {
	travelled := p.ReceivedAt.Sub(p.SentAt) - p.Response.Time.Sub(p.Response.ReceivedAt.Time)
	half := max(0, travelled/2)
	return p.Response.Time.Add(half).Sub(p.ReceivedAt), half
}

// checkPorts notes the ports that are closed on the way from one node to another, and
// says whether none is.
func (f *Findings) checkPorts(from, to, about string, ways []model.PortCheck) bool {
	fine := true
	for _, w := range ways {
		if w.Err == "" {
			continue
		}
		fine = false
		verdict := admin.Warn // reports travel by way of others, too
		if w.Port == model.PortPeer {
			verdict = model.Fail
		}
		f.add("ports", verdict, about, fmt.Sprintf("%s cannot reach the %s port of %s, %s %s: %s", from, w.Port, to, w.Net, w.Address, portFailureReason(w)), portFailureHint(w, from, to))
	}
	return fine
}

// portFailureReason is the end of an error, which says what happened.
func portFailureReason(w model.PortCheck) string {
	for _, timeout := range []string{"i/o timeout", "deadline exceeded", "timed out"} {
		if strings.Contains(w.Err, timeout) {
			return "no response"
		}
	}
	return connectErrorCause(w.Err)
}

// connectErrorCause are those of the kernel, where a connection was refused.
func connectErrorCause(err string) string {
	if i := strings.LastIndex(err, "connect: "); i >= 0 {
		return err[i+len("connect: "):]
	}
	return err
}

// portFailureHint is what to do about a way that is closed.
func portFailureHint(w model.PortCheck, from, to string) string {
	_, port, _ := net.SplitHostPort(w.Address)
	switch {
	case strings.Contains(w.Err, "refused"):
		return fmt.Sprintf("nothing is listening on that port; start resilver on %s, and check cluster.bind, cluster.advertise and cluster.%s_port", to, w.Port)
	case w.Connected && strings.Contains(w.Err, "expired"):
		return "renew the expired certificate, which `resilver status` names; if it names none, check the clocks of " + from + " and " + to
	case w.Connected && w.Port == model.PortPeer:
		return "run `resilver certs show` on " + from + " and " + to + ", and check that the same CA issued both certificates"
	case w.Connected:
		return "use the same cluster.name and the same key in cluster.gossip_key_file on " + from + " and " + to
	}
	return fmt.Sprintf("allow connections from %s to port %s/%s on %s in the host and network firewalls", from, port, w.Net, to)
}

// addUnreachablePeer is a node whose sidecar is not there.
func (f *Findings) addUnreachablePeer(self string, p Peer, quorum bool) {
	who := "the sidecar on " + p.Node + " is unreachable"
	there := p.Node
	if p.Node == "" {
		there = p.PortChecks[0].Address
		who = "no sidecar has ever responded at " + there + ", which is in cluster.join"
	}
	cure := fmt.Sprintf("see `systemctl status resilver` on %s", there)
	if i := slices.IndexFunc(p.PortChecks, func(w model.PortCheck) bool { return w.Err != "" }); i >= 0 {
		who += ": " + portFailureReason(p.PortChecks[i])
		cure = portFailureHint(p.PortChecks[i], self, there)
	}
	cure += fmt.Sprintf("; if that host is permanently gone, run `resilver node remove %s`", quote.Shell(cmp.Or(p.Node, "NODE")))
	verdict := admin.Warn
	if !quorum {
		verdict = model.Fail
	}
	f.add("peers", verdict, p.Node, who, cure)
}

// formatPorts are the ways that work, such as tcp 7374, tcp 7373 and udp 7373.
func formatPorts(ways []model.PortCheck) string {
	var out []string
	for _, w := range ways {
		_, port, _ := net.SplitHostPort(w.Address)
		out = append(out, w.Net+" "+port)
	}
	return joinNames(out)
}
