package sidecar

import (
	"maps"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/state"
)

// certificateRenewal describes how this cluster gets new certificates.
func (s *member) certificateRenewal() admin.Renewal {
	return admin.Renewal{Cluster: s.cfg.Cluster.Name, FromSecret: s.opts.Secret != nil}
}

// certificateExpiries returns, by node name, when each node's certificates expire, as last reported over gossip. It
// includes this node and the arbiters. Gossip has its own key, so reports still arrive after the certificates have
// expired.
func certificateExpiries(view state.View) map[string]state.CertificateExpiry {
	members := map[string]state.NodeView{}
	maps.Copy(members, view.Nodes)
	maps.Copy(members, view.Arbiters)

	expiries := map[string]state.CertificateExpiry{}
	for name, n := range members {
		expiries[name] = n.Certificates
	}
	return expiries
}

// certificateFindings returns the warnings of `resilver doctor` about other nodes' certificates that have expired or
// will soon. It omits this node, whose certificate files the command reads itself.
func (s *member) certificateFindings() (found doctor.Findings) {
	others := certificateExpiries(s.gossip.View())
	delete(others, s.cfg.Node.Name)

	for _, w := range admin.CertificateWarnings(others, s.certificateRenewal(), time.Now()) {
		found.Warn("certificates", w.Text, w.Fix)
	}
	return found
}
