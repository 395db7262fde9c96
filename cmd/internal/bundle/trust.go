package bundle

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"

	"resilver/config/quote"
	"resilver/gossip/peer"
)

// Trust holds the certificates of a node that decide whether it can connect to another. Both fields are PEM text.
type Trust struct {
	CAs         string // the CAs that the node trusts
	Certificate string // the node's own certificate
}

// Trust returns the two things in the bundle that decide which nodes can connect to its node: the trusted CAs and the
// node's own certificate.
func (b Bundle) Trust() Trust {
	return Trust{CAs: b.Files[peer.CACertFile], Certificate: b.Files[b.Node+".crt"]}
}

// Accepts reports whether one of the CAs in t has signed the certificate in other. It ignores expiry, so that a node
// with an expired certificate can still get a new one.
func (t Trust) Accepts(other Trust) bool {
	chain := parseCertificates(other.Certificate)
	signed := func(ca *x509.Certificate) bool { return chain[0].CheckSignatureFrom(ca) == nil }
	return len(chain) > 0 && slices.ContainsFunc(parseCertificates(t.CAs), signed)
}

// CheckTrust returns an error if installing the bundle would disconnect the node from its cluster. The parameter
// installed holds the node's current certificate and trusted CAs. CheckTrust assumes that the other nodes trust the
// same CAs, and have certificates from the same CA. If the node has no readable CA, it has no connection to lose, so
// any bundle is accepted.
func (b Bundle) CheckTrust(installed Trust) error {
	current := parseCertificates(installed.CAs)
	next := b.Trust()
	if len(current) == 0 {
		return nil
	}

	shared := func(ca *x509.Certificate) bool { return containsCA(current, ca) }
	if !slices.ContainsFunc(parseCertificates(next.CAs), shared) {
		return fmt.Errorf("%s is already installed and shares no CA with this bundle, so installing it would disconnect %[1]s from its cluster. "+
			"Fix: run `%[2]s --renew` in the directory that contains the cluster's original %[3]s.ca, and delete any new one. "+
			"If the original is lost, run `%[2]s --replace-ca --ssh NODE=ADDRESS...` with all nodes. "+
			"To start a new cluster instead, first run `sudo resilver uninstall --purge` on %[1]s",
			b.Node, quote.Shell("resilver", "setup", "--cluster", b.Cluster), b.Cluster)
	}

	connected := installed.Accepts(installed) // otherwise the bundle repairs a damaged certificate
	compatible := installed.Accepts(next) && next.Accepts(installed)
	if connected && !compatible {
		return fmt.Errorf("%s has missed a step of a CA change, so installing this bundle would disconnect it from nodes that are at the same step. "+
			"Fix: run `sudo resilver install NODE.bundle --replace-ca trust` on every node, then the same with `issue`, then with `retire`", b.Node)
	}
	return nil
}

// MergeCAs appends to cas each certificate of additionalCAs that cas does not contain yet. Both arguments and the
// result are PEM text.
func MergeCAs(cas, additionalCAs string) string {
	known := parseCertificates(cas)
	for _, ca := range parseCertificates(additionalCAs) {
		if containsCA(known, ca) {
			continue
		}
		if cas != "" && cas[len(cas)-1] != '\n' {
			cas += "\n"
		}
		cas += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw}))
	}
	return cas
}

// containsCA reports whether ca is among cas. It compares public keys, as the sidecars do.
func containsCA(cas []*x509.Certificate, ca *x509.Certificate) bool {
	return slices.ContainsFunc(cas, func(known *x509.Certificate) bool {
		return slices.Equal(known.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo)
	})
}

// parseCertificates returns the certificates in PEM text, and skips everything else.
func parseCertificates(text string) []*x509.Certificate {
	var certs []*x509.Certificate
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			certs = append(certs, cert)
		}
	}
	return certs
}
