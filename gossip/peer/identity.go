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

// identity holds this node's certificate and the CAs that it trusts, and reloads them when their files change. If the
// changed files are unusable, such as a new key with the old certificate, the previous identity stays in use.
type identity struct {
	cluster  string
	node     string
	arbiter  bool
	caFile   string
	certFile string
	keyFile  string
	log      *slog.Logger

	mu             sync.Mutex
	loadedStamps   [3]fileStamp // of the files in use
	failedStamps   [3]fileStamp // of the unusable files that were last logged
	pair           *tls.Certificate
	roots          *x509.CertPool
	expiryLoggedAt time.Time

	// caFingerprints are the fingerprints of roots. Every read and write on a connection checks them.
	caFingerprints atomic.Pointer[[]string]
	expiry         atomic.Pointer[state.CertificateExpiry]
	// reloader runs reload with a timeout, and remembers its last result.
	reloader statedir.Reader[credentials]
}

// credentials are the parts of an identity that a TLS handshake needs.
type credentials struct {
	pair  *tls.Certificate
	roots *x509.CertPool
}

// fileStamp is the metadata that changes when a file is replaced or rewritten.
type fileStamp struct {
	mtime time.Time
	size  int64
	inode uint64
}

// readFileStamp returns a file's modification time, size and inode, by which a later change of the file is detected.
func readFileStamp(file string) (fileStamp, error) {
	info, err := os.Stat(file)
	if err != nil {
		return fileStamp{}, err
	}

	stamp := fileStamp{mtime: info.ModTime(), size: info.Size()}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		stamp.inode = stat.Ino
	}
	return stamp, nil
}

// loadIdentity reads and validates the certificate files that opts names.
func loadIdentity(opts Options) (*identity, error) {
	id := &identity{
		cluster:  opts.Cluster,
		node:     opts.Node,
		arbiter:  opts.Arbiter,
		caFile:   opts.CAFile,
		certFile: opts.CertFile,
		keyFile:  opts.KeyFile,
		log:      opts.Logger,
	}

	stamps, err := id.readFileStamps()
	if err != nil {
		return nil, err
	}
	if err := id.loadFiles(); err != nil {
		return nil, err
	}
	id.loadedStamps = stamps

	// Store these credentials in id.reloader, which returns them if a later reload hangs on the disk. This call cannot
	// time out.
	_, _ = id.reloader.Read(statedir.NoTimeout, func() credentials { return credentials{id.pair, id.roots} })
	return id, nil
}

// CheckFiles returns the error with which [Listen] would reject the certificate files in opts. It opens no port.
func CheckFiles(opts Options) error {
	_, err := loadIdentity(opts)
	return err
}

// readFileStamps returns the modification time, size and inode of the CA, certificate and key files, for detecting
// changes.
func (id *identity) readFileStamps() ([3]fileStamp, error) {
	var stamps [3]fileStamp
	for i, file := range []string{id.caFile, id.certFile, id.keyFile} {
		stamp, err := readFileStamp(file)
		if err != nil {
			return stamps, fmt.Errorf("check the certificate files: %w", err)
		}
		stamps[i] = stamp
	}
	return stamps, nil
}

// loadFiles reads the CAs, the certificate and the key, and starts using them if they are valid.
func (id *identity) loadFiles() error {
	if err := secret.CheckFile(id.keyFile); err != nil {
		return err
	}

	caPEM, err := os.ReadFile(id.caFile)
	if err != nil {
		return fmt.Errorf("read the CA: %w", err)
	}
	cas := parseCertificates(caPEM)
	roots, fingerprints := newRootPool(cas)
	if len(fingerprints) == 0 {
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

	id.pair = &pair
	id.roots = roots
	id.caFingerprints.Store(&fingerprints)
	id.expiry.Store(&expiry)
	return nil
}

// checkChain verifies this node's own certificate against the trusted CAs in roots. It tolerates an expired certificate
// or CA. Peers reject such a certificate, but the sidecar must run to report that, and to let an operator make the
// primary writable. However, an expired certificate is refused if it would replace one that is still valid.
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

// parseCertificates returns the certificates in PEM text. It skips other blocks and malformed certificates.
func parseCertificates(text []byte) (certs []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == pemCert {
			certs = append(certs, cert)
		}
	}
	return certs
}

// newRootPool returns the CA certificates as a pool, and their fingerprints.
func newRootPool(cas []*x509.Certificate) (roots *x509.CertPool, fingerprints []string) {
	roots = x509.NewCertPool()
	for _, ca := range cas {
		roots.AddCert(ca)
		fingerprints = append(fingerprints, keyFingerprint(ca.RawSubjectPublicKeyInfo))
	}
	return roots, fingerprints
}

var errCANotTrusted = errors.New("the CA of the peer's certificate is no longer trusted")

// checkTrusted returns an error if the CA with this fingerprint is no longer in the CA file.
func (id *identity) checkTrusted(caFingerprint string) error {
	if !slices.Contains(*id.caFingerprints.Load(), caFingerprint) {
		return errCANotTrusted
	}
	return nil
}

// current returns this node's certificate and the trusted CAs, after reloading them if their files have changed. If the
// disk hangs, it returns the previous ones instead of blocking. Every new connection calls it, including those with
// which the primary renews its lease to stay writable.
func (id *identity) current() (*tls.Certificate, *x509.CertPool) {
	latest := id.reloader.Latest(id.reload)
	return latest.pair, latest.roots
}

// reload reads the CA, certificate and key files again if they have changed, and returns the credentials in use. If the
// changed files are unusable, it keeps the previous credentials, and logs that once per change.
func (id *identity) reload() credentials {
	id.mu.Lock()
	defer id.mu.Unlock()

	stamps, err := id.readFileStamps()
	if err == nil && stamps != id.loadedStamps {
		err = id.loadFiles()
		if err == nil {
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
	now := time.Now()
	expiry := id.expiry.Load()
	isDue := expiry.Due(now) != state.CertificateExpiry{}
	if !isDue || now.Sub(id.expiryLoggedAt) < 6*time.Hour {
		return
	}
	id.expiryLoggedAt = now

	attrs := []any{"not_after", expiry.Node.UTC(), "ca_not_after", expiry.CA.UTC()}
	if now.After(expiry.Earliest()) {
		id.log.Error("certificate has expired; the other sidecars reject it", attrs...)
		return
	}
	id.log.Warn("certificate expires soon", attrs...)
}

// serverConfig returns the TLS configuration for one accepted connection. The client must be a node of this cluster.
func (id *identity) serverConfig() *tls.Config {
	pair, roots := id.current()
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{protoRaft, protoPeer},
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

// clientConfig returns the TLS configuration for one connection to node, or to any node of the cluster if node is
// empty. A server is identified by its node name rather than its host name. So the standard verification is turned off,
// and VerifyConnection checks the chain instead.
func (id *identity) clientConfig(proto, node string) *tls.Config {
	pair, roots := id.current()
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{proto},
		Certificates:       []tls.Certificate{*pair},
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection verifies chain, cluster and node
		VerifyConnection: func(cs tls.ConnectionState) error {
			if cs.NegotiatedProtocol != proto {
				return errNoProtocol
			}
			if _, err := verifyChain(cs.PeerCertificates, roots, x509.ExtKeyUsageServerAuth); err != nil {
				return err
			}
			return checkCertNames(cs.PeerCertificates[0], id.cluster, node)
		},
	}
}

// verifyChain verifies the first of certs against roots, and returns the fingerprint of the root CA of its chain.
func verifyChain(
	certs []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage,
) (caFingerprint string, err error) {
	if len(certs) == 0 {
		return "", errors.New("the peer presented no certificate")
	}

	intermediates := x509.NewCertPool()
	for _, cert := range certs[1:] {
		intermediates.AddCert(cert)
	}
	chains, err := certs[0].Verify(x509.VerifyOptions{
		Roots:         roots,
		Intermediates: intermediates,
		KeyUsages:     []x509.ExtKeyUsage{usage},
	})
	if err != nil {
		return "", err
	}

	root := chains[0][len(chains[0])-1]
	return keyFingerprint(root.RawSubjectPublicKeyInfo), nil
}
