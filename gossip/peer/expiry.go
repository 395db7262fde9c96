package peer

import (
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// reloadInterval is how often an idle port checks its certificate files. Each new connection checks them too.
const reloadInterval = 5 * time.Second

// ReadExpiry returns the expiry of the certificate in certFile, and of the CA in caFile that signed it.
func ReadExpiry(certFile, caFile string) (state.CertificateExpiry, error) {
	cert, err := readCert(certFile)
	if err != nil {
		return state.CertificateExpiry{}, err
	}
	text, err := os.ReadFile(caFile)
	if err != nil {
		return state.CertificateExpiry{}, fmt.Errorf("read the CA: %w", err)
	}
	return expiryOf(cert, parseCertificates(text)), nil
}

// expiryOf returns when cert expires, and when the CA that signed it expires. The other CAs in cas are ignored, because
// the CA file has a second one during a rotation. If the CA's certificate was reissued for the same key, the later
// expiry counts.
func expiryOf(cert *x509.Certificate, cas []*x509.Certificate) state.CertificateExpiry {
	expiry := state.CertificateExpiry{Node: state.StampOf(cert.NotAfter)}
	for _, ca := range cas {
		if cert.CheckSignatureFrom(ca) == nil && ca.NotAfter.After(expiry.CA.Time) {
			expiry.CA = state.StampOf(ca.NotAfter)
		}
	}
	return expiry
}

// Expiry returns when this node's certificate and its CA expire, as of the last time that they were loaded. It reads no
// file, so a hung disk cannot block it.
func (p *Port) Expiry() state.CertificateExpiry { return *p.identity.expiry.Load() }

// watchCertificates periodically reloads changed certificate files until the port is closed. Without it, they would be
// reloaded only when a connection is opened, and the expiry warnings would continue after a renewal.
func (p *Port) watchCertificates() {
	for retry.Wait(p.ctx, retry.UntilNextTick(reloadInterval)) == nil {
		p.ReloadCertificates()
	}
}

// ReloadCertificates loads changed certificate files now, instead of at the next connection.
func (p *Port) ReloadCertificates() { p.identity.current() }

// CertificateExpiry returns when a node's certificate expires. It connects to the node to see its current certificate,
// and falls back to the last one seen. It returns the zero time if none was seen since this sidecar started.
func (p *Port) CertificateExpiry(ctx context.Context, node string) time.Time {
	if node == p.opts.Node {
		p.ReloadCertificates()
		return p.Expiry().Earliest()
	}

	if address := p.opts.Nodes()[node]; address != "" {
		if conn, err := p.dial(ctx, protoPeer, address, node); err == nil { // dial records the expiry
			_ = closeSocket(conn)
		}
	}
	return p.lastSeenExpiry(node)
}

// lastSeenExpiry returns the expiry of the last certificate that the node has presented, or the zero time.
func (p *Port) lastSeenExpiry(node string) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.certExpiries[node]
}

// ExpiringBefore returns the given nodes whose certificates are known to expire before the deadline. If the certificate
// last seen from another node expires that early, it connects to that node and checks again, because the certificate
// may have been renewed.
func (p *Port) ExpiringBefore(ctx context.Context, nodes []string, deadline time.Time) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		lastSeen := p.lastSeenExpiry(node)
		if node != p.opts.Node && (lastSeen.IsZero() || lastSeen.After(deadline)) {
			return true
		}
		return p.CertificateExpiry(ctx, node).After(deadline)
	})
}
