package peer

import (
	"crypto/x509"
	"fmt"
	"os"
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

// expiryOf considers only the CAs that signed cert, because the CA file has a second one during a rotation. If a CA's
// certificate was reissued for the same key, the later one counts.
func expiryOf(cert *x509.Certificate, cas []*x509.Certificate) state.CertificateExpiry {
	expiry := state.CertificateExpiry{Node: state.StampOf(cert.NotAfter)}
	for _, ca := range cas {
		if cert.CheckSignatureFrom(ca) == nil && ca.NotAfter.After(expiry.CA.Time) {
			expiry.CA = state.StampOf(ca.NotAfter)
		}
	}
	return expiry
}

// Expiry returns the expiry of the certificates that this port uses. It does not wait for the disk.
func (p *Port) Expiry() state.CertificateExpiry { return *p.identity.expiry.Load() }

// watchCertificates picks up renewed certificates while no connection is being opened, so that warnings end.
func (p *Port) watchCertificates() {
	for retry.Wait(p.ctx, retry.UntilNextTick(reloadInterval)) == nil {
		p.ReloadCertificates()
	}
}
