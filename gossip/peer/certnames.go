package peer

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

// uriScheme is the scheme of the URI that binds a certificate to a node of a cluster: resilver://CLUSTER/NODE. The URI
// in a CA's certificate names only the cluster.
const uriScheme = "resilver"

var namePattern = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?$`)

// CheckName returns an error if name cannot be used in a certificate. kind, such as "cluster" or "node", is used only
// in the error message.
func CheckName(kind, name string) error {
	if !namePattern.MatchString(name) || strings.Contains(name, "..") {
		return fmt.Errorf("%q is not a valid %s name: use 1 to 63 letters, digits, dots, hyphens and underscores, "+
			"beginning and ending with a letter or digit", name, kind)
	}
	return nil
}

// nameURI returns resilver://CLUSTER/NODE for a node's certificate, or resilver://CLUSTER if node is empty.
func nameURI(cluster, node string) *url.URL {
	uri := &url.URL{Scheme: uriScheme, Host: cluster}
	if node != "" {
		uri.Path = "/" + node
	}
	return uri
}

// certNames returns the cluster and the node that a certificate is bound to. The node is empty for a CA.
func certNames(cert *x509.Certificate) (cluster, node string, err error) {
	var found *url.URL
	for _, uri := range cert.URIs {
		if uri.Scheme != uriScheme {
			continue
		}
		if found != nil {
			return "", "", errors.New("certificate names more than one node")
		}
		found = uri
	}

	if found == nil {
		return "", "", errors.New("certificate names no node: it was not issued by resilver certs")
	}
	return found.Host, strings.TrimPrefix(found.Path, "/"), nil
}

// NameError means that a certificate belongs to a different cluster or node than the expected one.
type NameError struct {
	What string // "cluster" or "node"
	Want string
	Got  string
}

func (e *NameError) Error() string {
	return fmt.Sprintf("certificate is for %s %q, expected %q", e.What, e.Got, e.Want)
}

// checkCertNames verifies that a certificate belongs to the given node of the cluster. An empty node matches any node.
func checkCertNames(cert *x509.Certificate, cluster, node string) error {
	certCluster, certNode, err := certNames(cert)
	switch {
	case err != nil:
		return err
	case certCluster != cluster:
		return &NameError{What: "cluster", Want: cluster, Got: certCluster}
	case certNode == "":
		return errors.New("certificate names a cluster, but no node")
	case node != "" && certNode != node:
		return &NameError{What: "node", Want: node, Got: certNode}
	}
	return nil
}
