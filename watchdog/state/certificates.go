package state

import "time"

// How long before they expire resilver warns of a node's certificate and of the CA. Rotating the CA takes planning.
// deploy/prometheus/resilver.rules.yml has the same periods.
const (
	CertificateNotice = 30 * 24 * time.Hour
	CANotice          = 365 * 24 * time.Hour
)

// CertificateExpiry says when a node's certificate expires, and when the CA that signed it does. A time is zero if it
// is unknown.
//
// It is deliberately not a [Condition]. It forbids nothing, but a release that does not know a condition takes
// it to forbid everything. Arbiters, which have no conditions, report it too.
type CertificateExpiry struct {
	Node Stamp `json:"node,omitzero"`
	CA   Stamp `json:"ca,omitzero"`
}

// Due returns a copy of e that keeps only the expiry times that are close enough for a warning. The others are zero.
func (e CertificateExpiry) Due(now time.Time) CertificateExpiry {
	if e.Node.Sub(now) > CertificateNotice {
		e.Node = Stamp{}
	}
	if e.CA.Sub(now) > CANotice {
		e.CA = Stamp{}
	}
	return e
}

// Earliest returns the time from which peers reject the node's certificate.
func (e CertificateExpiry) Earliest() time.Time {
	if e.Node.IsZero() || e.LimitedByCA() {
		return e.CA.Time
	}
	return e.Node.Time
}

// LimitedByCA reports whether the CA expires no later than the node's certificate. Renewing only the node's certificate
// would then not help.
func (e CertificateExpiry) LimitedByCA() bool { return !e.CA.IsZero() && !e.CA.After(e.Node.Time) }
