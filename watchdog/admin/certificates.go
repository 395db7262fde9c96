package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// CertificateKind distinguishes a node's certificate from the CA's.
type CertificateKind string

// The values of CertificateKind.
const (
	NodeCertificate CertificateKind = "node"
	CACertificate   CertificateKind = "ca"
)

// CertificateWarning describes certificates of one kind that have expired, or will soon.
type CertificateWarning struct {
	Kind     CertificateKind `json:"kind" api:"public"`
	Nodes    []string        `json:"nodes" api:"public"` // the nodes that use them
	NotAfter state.Stamp     `json:"not_after"`          // the earliest
	Expired  bool            `json:"expired"`
	Text     string          `json:"text" api:"public"`
	Fix      string          `json:"fix" api:"public"`
}

// Renewal describes how a cluster gets new certificates.
type Renewal struct {
	Cluster string
	// FromSecret is true in containers, which issue their certificates from the cluster secret at each start.
	FromSecret bool
}

// Fix returns the advice on how to renew the given nodes' certificates or their CA.
func (r Renewal) Fix(kind CertificateKind, nodes ...string) string {
	names := strings.Join(nodes, ", ")
	switch {
	case kind == CACertificate:
		return "on the host that has the CA directory, rename that directory and run `resilver setup --cluster " +
			quote.Shell(r.Cluster) + " --replace-ca --ssh NODE=ADDRESS...` with all nodes (docs/operate.md, Certificate expiry)"
	case r.FromSecret:
		return "restart the container of " + names + ", one at a time; each start issues a new certificate"
	}
	return "run `resilver setup --cluster " + quote.Shell(r.Cluster) + " --renew` on the host that has the CA directory, " +
		"then `resilver install` with the new bundle on " + names
}

// CertificateWarnings returns warnings about the node and CA certificates that have expired or soon will, earliest
// expiry first. nodes holds the expiry times by node name. Nodes that need the same fix share a warning, because a
// cluster's certificates are usually issued together.
func CertificateWarnings(nodes map[string]state.CertificateExpiry, renewal Renewal, now time.Time) []CertificateWarning {
	type group struct {
		kind, renew CertificateKind // what expires, and what must be replaced
		expired     bool
	}
	groups := map[group]CertificateWarning{}
	add := func(node string, notAfter state.Stamp, kind, renew CertificateKind) {
		if notAfter.IsZero() {
			return
		}
		key := group{kind, renew, now.After(notAfter.Time)}
		w := groups[key]
		w.Nodes = append(w.Nodes, node)
		if w.NotAfter.IsZero() || notAfter.Before(w.NotAfter.Time) {
			w.NotAfter = notAfter
		}
		groups[key] = w
	}

	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		due := nodes[name].Due(now)
		renew := NodeCertificate
		if due.LimitedByCA() || !due.CA.IsZero() && due.CA.Sub(now) <= state.CertificateNotice {
			renew = CACertificate
		}
		add(name, due.Node, NodeCertificate, renew)
		add(name, due.CA, CACertificate, CACertificate)
	}

	var warnings []CertificateWarning
	for key, w := range groups {
		w.Kind = key.kind
		w.Expired = key.expired
		w.Text = w.describe(now)
		w.Fix = renewal.Fix(key.renew, w.Nodes...)
		warnings = append(warnings, w)
	}
	slices.SortFunc(warnings, func(a, b CertificateWarning) int {
		if order := a.NotAfter.Compare(b.NotAfter.Time); order != 0 {
			return order
		}
		return strings.Compare(a.Text, b.Text)
	})
	return warnings
}

// summary names the problem in a few words.
func (w CertificateWarning) summary() string {
	if w.Expired {
		return w.subjectAndVerb("has", "have") + " expired"
	}
	return w.subjectAndVerb("expires", "expire") + " soon"
}

// describe returns the warning's text: whose certificates expire, and when. If they have already expired, it also
// states the consequence.
func (w CertificateWarning) describe(now time.Time) string {
	at := w.NotAfter.UTC().Format(time.RFC3339)
	if w.Expired {
		return w.subjectAndVerb("expired", "expired") + " at " + at + ", so the sidecars reject new connections to and from " + strings.Join(w.Nodes, ", ")
	}

	left := "less than a day"
	switch days := w.NotAfter.Sub(now) / (24 * time.Hour); {
	case days == 1:
		left = "1 day"
	case days > 1:
		left = fmt.Sprintf("%d days", days)
	}
	return w.subjectAndVerb("expires", "expire") + " in " + left + ", at " + at
}

// subjectAndVerb returns a phrase such as "the certificates of db1, db2 expire", with the verb in the singular or
// plural as needed.
func (w CertificateWarning) subjectAndVerb(singular, plural string) string {
	nodes := strings.Join(w.Nodes, ", ")
	switch {
	case w.Kind == CACertificate:
		return "the CA of " + nodes + " " + singular
	case len(w.Nodes) == 1:
		return "the certificate of " + nodes + " " + singular
	}
	return "the certificates of " + nodes + " " + plural
}

// HasExpiredCertificate reports whether the certificate or the CA of any node is known to have expired.
func (s *Status) HasExpiredCertificate() bool {
	return slices.ContainsFunc(s.Certificates, func(w CertificateWarning) bool { return w.Expired })
}
