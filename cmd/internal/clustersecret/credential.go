package clustersecret

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/gossip/peer"
)

// credentialPrefix begins an arbiter's credential, and distinguishes it from a cluster secret.
const credentialPrefix = "resilver-arbiter-credential:" //nolint:gosec // only a prefix

// credential is what an arbiter gets instead of the cluster secret. Neither a database password nor the CA key can be
// computed from it. It has keys for each valid secret, so that the arbiter can take part in a rotation.
type credential struct {
	Cluster string     `json:"cluster"`
	Node    string     `json:"node"`
	Keys    []nodeKeys `json:"keys"` // one entry for each secret, oldest first
}

// CredentialHint says how to create or renew the credential of an arbiter.
func CredentialHint(arbiter string) string {
	return "run `resilver secret arbiter " + quote.Shell(arbiter) +
		"` on a data node, and write its output to the secret file of " + arbiter
}

// IssueCredential returns a new credential for an arbiter, as one line of text. The credential holds a certificate and
// keys derived from each valid cluster secret. opts describes the data node on which this runs. None of that node's
// files are changed, so it can run beside the sidecar or before the sidecar's first start.
func IssueCredential(opts Options, arbiter string) (text string, err error) {
	if err := peer.CheckName("node", arbiter); err != nil {
		return "", err
	}
	if arbiter == opts.Node {
		return "", fmt.Errorf("%s is this data node: specify the host name of the arbiter", arbiter)
	}

	keyring, err := loadKeyring(opts)
	if err != nil {
		return "", err
	}
	if keyring.placeholderID != "" {
		return "", fmt.Errorf("the secret in %s was revoked: run this on a data node that has the current secret",
			opts.Source)
	}

	arbiterOpts := Options{Cluster: opts.Cluster, Node: arbiter, Arbiter: true, Dir: os.TempDir()}
	issued := credential{Cluster: opts.Cluster, Node: arbiter}
	for _, m := range keyring.valid {
		keys, err := m.keysFor(arbiterOpts)
		if err != nil {
			return "", err
		}
		issued.Keys = append(issued.Keys, keys)
	}

	encoded, err := json.Marshal(issued)
	return credentialPrefix + base64.StdEncoding.EncodeToString(encoded), err
}

// parseSecretFile returns the secrets in a data node's secret file, or the keys in an arbiter's credential. It refuses
// a file that is meant for the other kind of node.
func (opts Options) parseSecretFile(text string) ([]keyMaterial, error) {
	hasCredential := strings.Contains(text, credentialPrefix)
	switch {
	case !opts.Arbiter && hasCredential:
		return nil, fmt.Errorf("%s contains an arbiter's credential, but %s is a data node: give it the cluster secret, or set RESILVER_NODE_ARBITER=true",
			opts.Source, opts.Node)
	case !opts.Arbiter:
		return parseSecrets(text), nil
	case text == "":
		return nil, fmt.Errorf("%s is empty: %s", opts.Source, CredentialHint(opts.Node))
	case !hasCredential:
		return nil, fmt.Errorf("%s is not an arbiter's credential, and an arbiter must not have the cluster secret, which gives access to all data: %s",
			opts.Source, CredentialHint(opts.Node))
	}

	c, err := parseCredential(text)
	if err != nil {
		return nil, fmt.Errorf("%s must contain one complete credential and nothing else: %s",
			opts.Source, CredentialHint(opts.Node))
	}
	if c.Cluster != opts.Cluster || c.Node != opts.Node {
		return nil, fmt.Errorf("the credential in %s is for node %s of cluster %s, but this is node %s of cluster %s: %s",
			opts.Source, c.Node, c.Cluster, opts.Node, opts.Cluster, CredentialHint(opts.Node))
	}

	var materials []keyMaterial
	for _, keys := range c.Keys {
		materials = append(materials, keyMaterial{id: keys.Secret, issued: keys})
	}
	return materials, nil
}

// parseCredential decodes an arbiter's credential, and checks that no key is missing.
func parseCredential(text string) (credential, error) {
	var c credential
	encoded, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(text, credentialPrefix))
	if err != nil {
		return c, err
	}
	if err := json.Unmarshal(encoded, &c); err != nil {
		return c, err
	}

	isIncomplete := func(k nodeKeys) bool {
		return k.Secret == "" || k.CA == "" || k.CertAndKey == "" || k.GossipKey == ""
	}
	if len(c.Keys) == 0 || slices.ContainsFunc(c.Keys, isIncomplete) {
		return c, errors.New("keys are missing")
	}
	return c, nil
}
