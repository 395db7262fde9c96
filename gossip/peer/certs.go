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

// Files that InitCA writes into its directory, and Issue reads.
const (
	CACertFile = "ca.crt"
	CAKeyFile  = "ca.key"
)

const (
	caValidity = 10 * 365 * 24 * time.Hour
	// clockSkewAllowance allows for a clock that is ahead where a certificate is made, or behind
	// where it is shown.
	clockSkewAllowance = 4 * time.Hour
	// issuedUnitLayout is the unit in a node's subject that says when its certificate was made.
	// One without it is of an earlier release, which began them legacyClockSkewAllowance before.
	issuedUnitLayout         = "issued " + time.RFC3339
	legacyClockSkewAllowance = 5 * time.Minute

	// arbiterUnit is the unit in the subject of an arbiter's certificate. The CA signs it, so an arbiter cannot
	// claim to be a data node.
	arbiterUnit = "arbiter"

	pemCert = "CERTIFICATE"
	pemKey  = "PRIVATE KEY"
)

// CertInfo is what one certificate says.
type CertInfo struct {
	Cluster     string
	Node        string // empty: a CA
	CA          bool
	Arbiter     bool
	Hosts       []string
	Issued      time.Time // of a node's: when it was made, by the clock there
	NotBefore   time.Time
	NotAfter    time.Time
	Issuer      string
	Serial      string
	Fingerprint string // SHA-256 of the certificate, hex
}

// issuedAt is when a node's certificate was made, by the clock of the machine that made it.
func issuedAt(cert *x509.Certificate) time.Time {
	for _, unit := range cert.Subject.OrganizationalUnit {
		if at, err := time.Parse(issuedUnitLayout, unit); err == nil {
			return at
		}
	}
	return cert.NotBefore.Add(legacyClockSkewAllowance)
}

func isArbiter(cert *x509.Certificate) bool {
	return slices.Contains(cert.Subject.OrganizationalUnit, arbiterUnit)
}

// InitCA makes a new certificate authority for a cluster: ca.crt and ca.key
// in dir, which is made where it is missing. It refuses to replace one.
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

// InitCAFromSeed makes the certificate authority that a seed of 32 bytes stands for: wherever that
// is done, it is the same one. Who has the seed can make certificates for any node.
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

// keyFingerprint names an authority by its public key, which stays where its certificate is made anew.
func keyFingerprint(publicKey []byte) string {
	sum := sha256.Sum256(publicKey)
	return hex.EncodeToString(sum[:8])
}

// CAFingerprint is the fingerprint of the authority that InitCAFromSeed makes of a seed.
func CAFingerprint(seed []byte) string {
	key, _ := x509.MarshalPKIXPublicKey(ed25519.NewKeyFromSeed(seed).Public()) // which knows this kind
	return keyFingerprint(key)
}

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

// Issue makes the certificate of one node, signed by the CA in dir: NODE.crt,
// NODE.key and a copy of ca.crt in outDir. Hosts are its host names and
// addresses, for other tools; resilver itself goes by the node's
// name. It refuses to replace a key or certificate.
func Issue(dir, outDir, cluster, node string, hosts []string, validity time.Duration) error {
	return issueNodeCert(dir, outDir, cluster, node, hosts, validity)
}

// IssueArbiter is [Issue] for an arbiter. Peers send the holder of that certificate no data and no passwords.
func IssueArbiter(dir, outDir, cluster, node string, hosts []string, validity time.Duration) error {
	return issueNodeCert(dir, outDir, cluster, node, hosts, validity, arbiterUnit)
}

func issueNodeCert(dir, outDir, cluster, node string, hosts []string, validity time.Duration, units ...string) error {
	if err := errors.Join(CheckName("cluster", cluster), CheckName("node", node)); err != nil {
		return err
	}
	if validity <= 0 {
		return fmt.Errorf("certificate validity %s must be positive", validity)
	}
	ca, err := loadCA(dir, cluster)
	if err != nil {
		return err
	}
	if time.Now().After(ca.Leaf.NotAfter) {
		return fmt.Errorf("the CA in %s expired at %s: replace it (docs/operate.md, Certificate expiry)", dir, ca.Leaf.NotAfter.UTC().Format(time.RFC3339))
	}

	template, err := newCertTemplate(node, validity)
	if err != nil {
		return err
	}
	if template.NotAfter.After(ca.Leaf.NotAfter) {
		template.NotAfter = ca.Leaf.NotAfter
	}
	template.Subject.OrganizationalUnit = append([]string{template.NotBefore.Add(clockSkewAllowance).UTC().Format(issuedUnitLayout)}, units...)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	template.URIs = append(template.URIs, nameURI(cluster, node))
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, h)
		}
	}
	pair, err := signCertificate(template, ca, nil)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(outDir, 0o700); err != nil {
		return fmt.Errorf("create the certificate directory: %w", err)
	}
	if err := copyCA(dir, outDir); err != nil {
		return err
	}
	return pair.write(filepath.Join(outDir, node+".crt"), filepath.Join(outDir, node+".key"))
}

// ReadCertInfo reads the first certificate in a PEM file.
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
	info := CertInfo{Cluster: cluster, Node: node, CA: cert.IsCA, Arbiter: isArbiter(cert), Hosts: append([]string{}, cert.DNSNames...),
		Issued: issuedAt(cert), NotBefore: cert.NotBefore, NotAfter: cert.NotAfter, Issuer: cert.Issuer.CommonName,
		Serial: cert.SerialNumber.Text(16), Fingerprint: hex.EncodeToString(sum[:])}
	for _, ip := range cert.IPAddresses {
		info.Hosts = append(info.Hosts, ip.String())
	}
	return info, nil
}

func newCertTemplate(common string, validity time.Duration) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, fmt.Errorf("generate a serial number: %w", err)
	}
	now := time.Now()
	return &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{CommonName: common, Organization: []string{"resilver"}},
		NotBefore:    now.Add(-clockSkewAllowance),
		NotAfter:     now.Add(validity),
		URIs:         []*url.URL{},
	}, nil
}

// keyPair is a new certificate and its key, both in PEM.
type keyPair struct{ cert, key []byte }

// signCertificate makes a certificate for a key, which is a new one where none is given, self-signed
// without a CA, and reads it once more as a peer would.
func signCertificate(template *x509.Certificate, ca *tls.Certificate, key crypto.Signer) (keyPair, error) {
	if key == nil {
		made, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return keyPair{}, fmt.Errorf("generate a key: %w", err)
		}
		key = made
	}
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return keyPair{}, fmt.Errorf("sign a certificate: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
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
		cert: pem.EncodeToMemory(&pem.Block{Type: pemCert, Bytes: der}),
		key:  pem.EncodeToMemory(&pem.Block{Type: pemKey, Bytes: keyDER}),
	}, nil
}

// write puts both files in place, the key first, and neither over another.
func (p keyPair) write(certFile, keyFile string) error {
	if _, err := os.Lstat(certFile); err == nil {
		return fmt.Errorf("write %s: %w; move it away first", certFile, os.ErrExist)
	}
	if err := WriteNew(keyFile, p.key, 0o600); err != nil {
		return err
	}
	if err := WriteNew(certFile, p.cert, 0o644); err != nil {
		return errors.Join(err, os.Remove(keyFile))
	}
	return nil
}
