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

// certificateExpiries returns what each node, this one included, has last reported. Gossip has its own key, so reports
// still arrive after the certificates have expired.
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

// certificateFindings warns of the other nodes' certificates. `resilver doctor` reads this node's files itself.
func (s *member) certificateFindings() (found doctor.Findings) {
	others := certificateExpiries(s.gossip.View())
	delete(others, s.cfg.Node.Name)

	for _, w := range admin.CertificateWarnings(others, s.certificateRenewal(), time.Now()) {
		found.Warn("certificates", w.Text, w.Fix)
	}
	return found
}
