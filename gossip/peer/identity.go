package peer

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// identity is this node's certificate and the CA it trusts, re-read when the
// files change. A change that cannot be read, such as a new key beside the old
// certificate, leaves the former identity in force until it can.
type identity struct {
	cluster, node             string
	arbiter                   bool
	caFile, certFile, keyFile string // files
	log                       *slog.Logger
	mu                        sync.Mutex
	loadedStamps              [3]fileStamp
	failedStamps              [3]fileStamp // the change that was complained of last
	pair                      *tls.Certificate
	roots                     *x509.CertPool
	expiryLoggedAt            time.Time
	// caFingerprints are the fingerprints of the roots, for each read and write of a connection.
	caFingerprints atomic.Pointer[[]string]
	expiry         atomic.Pointer[state.CertificateExpiry]
	reloader       statedir.Reader[credentials]
}

// fileStamp is what changes when a file is replaced or rewritten.
type fileStamp struct {
	mtime time.Time
	size  int64
	inode uint64
}

func stampFile(file string) (fileStamp, error) {
	fi, err := os.Stat(file)
	if err != nil {
		return fileStamp{}, err
	}
	s := fileStamp{mtime: fi.ModTime(), size: fi.Size()}
	if st, ok := fi.Sys().(*syscall.Stat_t); ok {
		s.inode = st.Ino
	}
	return s, nil
}

func loadIdentity(o Options) (*identity, error) {
	id := &identity{cluster: o.Cluster, node: o.Node, arbiter: o.Arbiter, caFile: o.CAFile, certFile: o.CertFile, keyFile: o.KeyFile, log: o.Logger}
	stamps, err := id.stampFiles()
	if err != nil {
		return nil, err
	}
	if err := id.loadFiles(); err != nil {
		return nil, err
	}
	id.loadedStamps = stamps
	// Give current a result to fall back on. This cannot time out.
	_, _ = id.reloader.Read(statedir.NoTimeout, func() credentials { return credentials{id.pair, id.roots} })
	return id, nil
}

// CheckFiles says why Listen would refuse the certificates that o names; it opens
// nothing.
func CheckFiles(o Options) error {
	_, err := loadIdentity(o)
	return err
}

func (id *identity) stampFiles() ([3]fileStamp, error) {
	var out [3]fileStamp
	for i, f := range []string{id.caFile, id.certFile, id.keyFile} {
		s, err := stampFile(f)
		if err != nil {
			return out, fmt.Errorf("check the certificate files: %w", err)
		}
		out[i] = s
	}
	return out, nil
}

// loadFiles loads the files and puts them in force if they are good.
func (id *identity) loadFiles() error {
	if err := secret.CheckFile(id.keyFile); err != nil {
		return err
	}
	text, err := os.ReadFile(id.caFile)
	if err != nil {
		return fmt.Errorf("read the CA: %w", err)
	}
	cas := parseCertificates(text)
	roots, authorities := newRootPool(cas)
	if len(authorities) == 0 {
		return fmt.Errorf("read %s: no PEM certificate in it", id.caFile)
	}
	pair, err := tls.LoadX509KeyPair(id.certFile, id.keyFile)
	if err != nil {
		return fmt.Errorf("read %s and its key: %w", id.certFile, err)
	}
	if err := checkCertNames(pair.Leaf, id.cluster, id.node); err != nil {
		return fmt.Errorf("read %s: %w", id.certFile, err)
	}
	if err := id.checkArbiterFlag(pair.Leaf); err != nil {
		return fmt.Errorf("read %s: %w", id.certFile, err)
	}
	expiry := expiryOf(pair.Leaf, cas)
	if err := id.checkChain(pair.Leaf, roots, expiry); err != nil {
		return fmt.Errorf("read %s: %w", id.certFile, err)
	}

	id.pair, id.roots = &pair, roots
	id.caFingerprints.Store(&authorities)
	id.expiry.Store(&expiry)
	return nil
}

// checkChain verifies this node's own certificate. It accepts one that has expired, or whose CA has: peers reject it,
// but the sidecar must run to report that, and to let an operator make the primary writable.
func (id *identity) checkChain(cert *x509.Certificate, roots *x509.CertPool, expiry state.CertificateExpiry) error {
	_, err := verifyChain([]*x509.Certificate{cert}, roots, x509.ExtKeyUsageServerAuth)
	if err == nil {
		return nil
	}
	if expiry.CA.IsZero() {
		return fmt.Errorf("not signed by %s: %w", id.caFile, err)
	}

	now := time.Now()
	if !now.After(expiry.Earliest()) {
		return fmt.Errorf("the certificate is not valid; check this host's clock: %w", err)
	}
	if current := id.expiry.Load(); current != nil && now.Before(current.Earliest()) {
		return fmt.Errorf("the certificate in use is still valid, and this one is not: %w", err)
	}
	return nil
}

// checkArbiterFlag verifies that the certificate and the configuration agree on whether this node is an arbiter.
func (id *identity) checkArbiterFlag(cert *x509.Certificate) error {
	switch {
	case id.arbiter && !isArbiter(cert):
		return errors.New("node.arbiter is true, but this is a data node's certificate, which gives access to all data: " +
			"create one with `resilver certs issue --arbiter`")
	case !id.arbiter && isArbiter(cert):
		return errors.New("this is an arbiter's certificate: set node.arbiter to true, or create a data node's with `resilver certs issue`")
	}
	return nil
}

// parseCertificates returns the certificates that can be read in a PEM file.
func parseCertificates(text []byte) (certs []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == pemCert {
			certs = append(certs, cert)
		}
	}
	return certs
}

// newRootPool returns CA certificates as a pool, and their fingerprints.
func newRootPool(cas []*x509.Certificate) (roots *x509.CertPool, authorities []string) {
	roots = x509.NewCertPool()
	for _, ca := range cas {
		roots.AddCert(ca)
		authorities = append(authorities, keyFingerprint(ca.RawSubjectPublicKeyInfo))
	}
	return roots, authorities
}

var errCANotTrusted = errors.New("the CA of the peer's certificate is no longer trusted")

// checkTrusted says why an authority that was trusted is not now.
func (id *identity) checkTrusted(authority string) error {
	if !slices.Contains(*id.caFingerprints.Load(), authority) {
		return errCANotTrusted
	}
	return nil
}

// credentials are what a TLS handshake needs of an identity.
type credentials struct {
	pair  *tls.Certificate
	roots *x509.CertPool
}

// current returns the identity in force, after a look at the files. It returns the last one if their disk hangs,
// because renewals of the primary lease need new connections.
func (id *identity) current() (*tls.Certificate, *x509.CertPool) {
	c := id.reloader.Latest(id.reload)
	return c.pair, c.roots
}

// reload reads the files again if they have changed.
func (id *identity) reload() credentials {
	id.mu.Lock()
	defer id.mu.Unlock()
	stamps, err := id.stampFiles()
	switch {
	case err == nil && stamps == id.loadedStamps:
	case err == nil:
		if err = id.loadFiles(); err == nil {
			id.loadedStamps = stamps
			id.log.Info("certificates reloaded", "not_after", id.pair.Leaf.NotAfter.UTC())
		}
	}
	if err != nil && stamps != id.failedStamps {
		id.failedStamps = stamps
		id.log.Warn("certificates changed but cannot be used; keeping the previous ones", "err", err)
	}
	id.logExpiry()
	return credentials{id.pair, id.roots}
}

// logExpiry logs a certificate or CA that has expired or soon will, a few times a day.
func (id *identity) logExpiry() {
	now, expiry := time.Now(), id.expiry.Load()
	if expiry.Due(now) == (state.CertificateExpiry{}) || now.Sub(id.expiryLoggedAt) < 6*time.Hour {
		return
	}
	id.expiryLoggedAt = now

	times := []any{"not_after", expiry.Node.UTC(), "ca_not_after", expiry.CA.UTC()}
	if now.After(expiry.Earliest()) {
		id.log.Error("certificate has expired; the other sidecars reject it", times...)
		return
	}
	id.log.Warn("certificate expires soon", times...)
}

// serverConfig is the TLS configuration of one accepted connection.
func (id *identity) serverConfig() *tls.Config {
	pair, roots := id.current()
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{protoRaft, protoLegacyRaft, protoPeer},
		Certificates:           []tls.Certificate{*pair},
		ClientAuth:             tls.RequireAndVerifyClientCert,
		ClientCAs:              roots,
		SessionTicketsDisabled: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			if cs.NegotiatedProtocol == "" {
				return errNoProtocol
			}
			return checkCertNames(cs.PeerCertificates[0], id.cluster, "")
		},
	}
}

// clientConfig is the TLS configuration of one dialled connection. The
// other end is known by its node's name, not by its host's, so the chain is
// verified here and crypto/tls' check of host names is off.
func (id *identity) clientConfig(proto, node string) *tls.Config {
	offered := []string{proto}
	if proto == protoRaft {
		offered = append(offered, protoLegacyRaft)
	}
	pair, roots := id.current()
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         offered,
		Certificates:       []tls.Certificate{*pair},
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection verifies chain, cluster and node
		VerifyConnection: func(cs tls.ConnectionState) error {
			if !slices.Contains(offered, cs.NegotiatedProtocol) {
				return errNoProtocol
			}
			if _, err := verifyChain(cs.PeerCertificates, roots, x509.ExtKeyUsageServerAuth); err != nil {
				return err
			}
			return checkCertNames(cs.PeerCertificates[0], id.cluster, node)
		},
	}
}

// verifyChain returns the fingerprint of the root that vouches for the first certificate.
func verifyChain(certs []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) (authority string, err error) {
	if len(certs) == 0 {
		return "", errors.New("the peer presented no certificate")
	}
	between := x509.NewCertPool()
	for _, c := range certs[1:] {
		between.AddCert(c)
	}
	chains, err := certs[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between,
		KeyUsages: []x509.ExtKeyUsage{usage}})
	if err != nil {
		return "", err
	}
	return keyFingerprint(chains[0][len(chains[0])-1].RawSubjectPublicKeyInfo), nil
}
