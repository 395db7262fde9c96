package peer

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// The files in a CA's directory. [InitCA] writes them, and [Issue] reads them.
const (
	CACertFile = "ca.crt"
	CAKeyFile  = "ca.key"
)

const (
	caValidity = 10 * 365 * 24 * time.Hour
	// clockSkewAllowance is how long before its creation a certificate becomes valid. The issuer's clock may be ahead
	// of the clock of the node that verifies it.
	clockSkewAllowance = 4 * time.Hour
	// legacyClockSkewAllowance is the same for certificates of earlier releases, which do not record their issue time.
	legacyClockSkewAllowance = 5 * time.Minute

	// issuedUnitLayout is the time layout of the organizational unit (OU) that records when a node's certificate was
	// issued.
	issuedUnitLayout = "issued " + time.RFC3339
	// arbiterUnit is the OU in the subject of an arbiter's certificate. The CA signs it, so an arbiter cannot claim to
	// be a data node.
	arbiterUnit = "arbiter"

	pemCert = "CERTIFICATE"
	pemKey  = "PRIVATE KEY"
)

// CertInfo describes a certificate.
type CertInfo struct {
	Cluster     string
	Node        string // empty for a CA
	CA          bool
	Arbiter     bool
	Hosts       []string
	Issued      time.Time // when a node's certificate was issued, according to the issuer's clock
	NotBefore   time.Time
	NotAfter    time.Time
	Issuer      string
	Serial      string
	Fingerprint string // the SHA-256 of the certificate, in hex
}

// issuedAt returns when a node's certificate was issued, according to the issuer's clock. An organizational unit of the
// subject records that time. Certificates of earlier releases lack it, but their NotBefore is a fixed interval before
// it.
func issuedAt(cert *x509.Certificate) time.Time {
	for _, unit := range cert.Subject.OrganizationalUnit {
		if at, err := time.Parse(issuedUnitLayout, unit); err == nil {
			return at
		}
	}
	return cert.NotBefore.Add(legacyClockSkewAllowance)
}

// isArbiter reports whether the certificate was issued to an arbiter, a node without mysqld.
func isArbiter(cert *x509.Certificate) bool {
	return slices.Contains(cert.Subject.OrganizationalUnit, arbiterUnit)
}

// InitCA creates a new CA for a cluster, as ca.crt and ca.key in dir. It creates dir if necessary, and refuses to
// replace an existing CA.
func InitCA(dir, cluster string) error {
	if err := CheckName("cluster", cluster); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the CA directory: %w", err)
	}

	template, err := newCertTemplate("resilver CA of "+cluster, caValidity)
	if err != nil {
		return err
	}
	return writeCA(dir, cluster, template, nil)
}

// InitCAFromSeed derives a CA from a seed of 32 bytes, and writes it to dir. The same seed gives the same CA on every
// host. Anyone who has the seed can issue certificates for any node.
func InitCAFromSeed(dir, cluster string, seed []byte) error {
	if err := CheckName("cluster", cluster); err != nil {
		return err
	}

	template, err := newCertTemplate("resilver CA of "+cluster, caValidity)
	if err != nil {
		return err
	}
	template.SerialNumber = big.NewInt(1)
	template.NotBefore = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	template.NotAfter = template.NotBefore.AddDate(100, 0, 0)
	return writeCA(dir, cluster, template, ed25519.NewKeyFromSeed(seed))
}

// keyFingerprint identifies a CA by its public key, which stays the same if the CA's certificate is reissued.
func keyFingerprint(publicKey []byte) string {
	sum := sha256.Sum256(publicKey)
	return hex.EncodeToString(sum[:8])
}

// CAFingerprint returns the fingerprint of the CA that [InitCAFromSeed] derives from seed.
func CAFingerprint(seed []byte) string {
	publicKey, _ := x509.MarshalPKIXPublicKey(ed25519.NewKeyFromSeed(seed).Public()) // cannot fail for Ed25519
	return keyFingerprint(publicKey)
}

// writeCA turns template into a self-signed CA certificate, and writes it and its key to dir. If key is nil, a new one
// is generated.
func writeCA(dir, cluster string, template *x509.Certificate, key crypto.Signer) error {
	template.IsCA = true
	template.BasicConstraintsValid = true
	template.MaxPathLenZero = true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	template.URIs = append(template.URIs, nameURI(cluster, ""))

	pair, err := signCertificate(template, nil, key)
	if err != nil {
		return err
	}
	return pair.write(filepath.Join(dir, CACertFile), filepath.Join(dir, CAKeyFile))
}

// Issue creates a node's certificate, signed by the CA in caDir. It writes NODE.crt, NODE.key and a copy of ca.crt to
// outDir, and refuses to replace a key or certificate. hosts are the node's host names and IP addresses. They are
// included only for other tools, because resilver verifies the node's name.
func Issue(caDir, outDir, cluster, node string, hosts []string, validity time.Duration) error {
	return issueNodeCert(caDir, outDir, cluster, node, hosts, validity)
}

// IssueArbiter creates the certificate and key of an arbiter, a node without mysqld, with the same arguments and files
// as [Issue]. Peers send the holder of that certificate no data and no passwords.
func IssueArbiter(caDir, outDir, cluster, node string, hosts []string, validity time.Duration) error {
	return issueNodeCert(caDir, outDir, cluster, node, hosts, validity, arbiterUnit)
}

// issueNodeCert creates a node's certificate and key, signed by the CA in caDir, and writes them and a copy of the CA's
// certificate to outDir. The certificate expires no later than the CA. extraUnits are added to the organizational units
// of its subject.
func issueNodeCert(
	caDir, outDir, cluster, node string, hosts []string, validity time.Duration, extraUnits ...string,
) error {
	if err := errors.Join(CheckName("cluster", cluster), CheckName("node", node)); err != nil {
		return err
	}
	if validity <= 0 {
		return fmt.Errorf("certificate validity %s must be positive", validity)
	}

	ca, err := loadCA(caDir, cluster)
	if err != nil {
		return err
	}
	if time.Now().After(ca.Leaf.NotAfter) {
		return fmt.Errorf("the CA in %s expired at %s: replace it (docs/operate.md, Certificate expiry)",
			caDir, ca.Leaf.NotAfter.UTC().Format(time.RFC3339))
	}

	template, err := newNodeTemplate(cluster, node, hosts, validity, extraUnits)
	if err != nil {
		return err
	}
	if template.NotAfter.After(ca.Leaf.NotAfter) {
		template.NotAfter = ca.Leaf.NotAfter
	}
	pair, err := signCertificate(template, ca, nil)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(outDir, 0o700); err != nil {
		return fmt.Errorf("create the certificate directory: %w", err)
	}
	if err := copyCA(caDir, outDir); err != nil {
		return err
	}
	return pair.write(filepath.Join(outDir, node+".crt"), filepath.Join(outDir, node+".key"))
}

// newNodeTemplate returns the template of a node's certificate, for use by both a TLS server and a TLS client. The
// subject's first organizational unit (OU) records the time of issue. extraUnits are further OUs.
func newNodeTemplate(
	cluster, node string, hosts []string, validity time.Duration, extraUnits []string,
) (*x509.Certificate, error) {
	template, err := newCertTemplate(node, validity)
	if err != nil {
		return nil, err
	}

	issuedUnit := template.NotBefore.Add(clockSkewAllowance).UTC().Format(issuedUnitLayout)
	template.Subject.OrganizationalUnit = append([]string{issuedUnit}, extraUnits...)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	template.URIs = append(template.URIs, nameURI(cluster, node))

	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return template, nil
}

// ReadCertInfo describes the first certificate in a PEM file.
func ReadCertInfo(file string) (CertInfo, error) {
	cert, err := readCert(file)
	if err != nil {
		return CertInfo{}, err
	}
	cluster, node, err := certNames(cert)
	if err != nil {
		return CertInfo{}, fmt.Errorf("read %s: %w", file, err)
	}

	sum := sha256.Sum256(cert.Raw)
	info := CertInfo{
		Cluster:     cluster,
		Node:        node,
		CA:          cert.IsCA,
		Arbiter:     isArbiter(cert),
		Hosts:       append([]string{}, cert.DNSNames...),
		Issued:      issuedAt(cert),
		NotBefore:   cert.NotBefore,
		NotAfter:    cert.NotAfter,
		Issuer:      cert.Issuer.CommonName,
		Serial:      cert.SerialNumber.Text(16),
		Fingerprint: hex.EncodeToString(sum[:]),
	}
	for _, ip := range cert.IPAddresses {
		info.Hosts = append(info.Hosts, ip.String())
	}
	return info, nil
}

// newCertTemplate returns the fields that CA and node certificates have in common, with a random serial number.
func newCertTemplate(commonName string, validity time.Duration) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, fmt.Errorf("generate a serial number: %w", err)
	}

	now := time.Now()
	return &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{CommonName: commonName, Organization: []string{"resilver"}},
		NotBefore:    now.Add(-clockSkewAllowance),
		NotAfter:     now.Add(validity),
		URIs:         []*url.URL{},
	}, nil
}

// keyPair is a new certificate and its private key, both in PEM.
type keyPair struct {
	cert []byte
	key  []byte
}

// signCertificate creates a certificate for key, signed by ca. If key is nil, it generates one. If ca is nil, the
// certificate is self-signed.
func signCertificate(template *x509.Certificate, ca *tls.Certificate, key crypto.Signer) (keyPair, error) {
	if key == nil {
		generated, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return keyPair{}, fmt.Errorf("generate a key: %w", err)
		}
		key = generated
	}
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: key}
	}

	certDER, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return keyPair{}, fmt.Errorf("sign a certificate: %w", err)
	}

	// Check that a peer will be able to parse the certificate and the names in it.
	cert, err := x509.ParseCertificate(certDER)
	if err != nil {
		return keyPair{}, fmt.Errorf("read the new certificate: %w", err)
	}
	if _, _, err := certNames(cert); err != nil {
		return keyPair{}, fmt.Errorf("read the new certificate: %w", err)
	}

	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return keyPair{}, fmt.Errorf("encode a key: %w", err)
	}
	return keyPair{
		cert: pem.EncodeToMemory(&pem.Block{Type: pemCert, Bytes: certDER}),
		key:  pem.EncodeToMemory(&pem.Block{Type: pemKey, Bytes: keyDER}),
	}, nil
}

// write creates the key file and then the certificate file. It fails if either already exists.
func (p keyPair) write(certFile, keyFile string) error {
	if _, err := os.Lstat(certFile); err == nil {
		return fmt.Errorf("write %s: %w; move it away first", certFile, os.ErrExist)
	}

	if err := WriteNewFile(keyFile, p.key, 0o600); err != nil {
		return err
	}
	if err := WriteNewFile(certFile, p.cert, 0o644); err != nil {
		return errors.Join(err, os.Remove(keyFile))
	}
	return nil
}
