// Package clustersecret derives the certificates, gossip key and passwords of a container cluster from one shared
// secret. It also rotates that secret online: first all nodes accept both secrets, then all use the new one, and
// finally an operator retires the old one.
//
// A secret is never sent or stored, because anyone who has the old one could eavesdrop. Each node reads the new
// secret from its own file. Passwords derive from the oldest valid secret, so they change only when that secret can
// no longer be used to fetch them.
//
// An arbiter never gets the secret. It gets a credential with the keys that were derived for it, and follows the same
// rotation protocol with those.
//
// The package changes no server and opens no connection. It may import any package except resilver-lab's.
package clustersecret

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config/secret"
	"resilver/gossip/peer"
	"resilver/watchdog/sys/statedir"
)

// Files in the directory of the keys, beside the gossip key and the authorities' certificates.
const (
	// CertFile has the node's certificate with its key, so that both change at once.
	CertFile = "node.pem"
	// ReplicationFile has the password of the account that replicas log in with.
	ReplicationFile = "replication.password"
)

// ReplicationUser is the account that replicas log in with at the primary.
const ReplicationUser = "resilver_replica"

const (
	// GenerateCommand is the command that makes a good secret.
	GenerateCommand = "openssl rand -hex 32"
	// newSecretPrefix begins the line of a further secret: a secret itself may have several lines.
	newSecretPrefix = "new:"
	minSecretLength = 16 // characters, as all releases had it
	// certValidity is the lifetime of a data node's certificate, which is issued again at every start.
	certValidity = 10 * 365 * 24 * time.Hour
	// arbiterCertValidity makes an arbiter's certificate last as long as the CA, because an arbiter cannot renew it.
	// `node remove` and a rotation of the secret revoke it.
	arbiterCertValidity = 100 * 365 * 24 * time.Hour
)

// keyMaterial is one secret or, on an arbiter, the keys that were issued from it.
type keyMaterial struct {
	id     string // the fingerprint of its CA
	text   secret.Secret
	issued nodeKeys
}

func (m keyMaterial) isIssued() bool { return m.issued != nodeKeys{} }

// weakness says why the secret could be guessed, or returns "". Only data nodes can tell.
func (m keyMaterial) weakness() string {
	if m.isIssued() {
		return ""
	}
	return m.text.Simple()
}

func newKeyMaterial(text string) keyMaterial {
	m := keyMaterial{text: secret.New(text)}
	m.id = peer.CAFingerprint(m.derive("authority"))
	return m
}

// parseSecrets reads the secrets of a file, the oldest first. A single one is taken as it is.
// A release from before newSecretPrefix takes all lines for one other secret: all nodes must be updated first.
func parseSecrets(text string) (out []keyMaterial) {
	var all []string
	for i, part := range strings.Split(text, newSecretPrefix) {
		last := len(all) - 1
		// A line that was appended to a file without a final newline has no beginning of its own.
		if i == 0 || all[last] == "" || strings.HasSuffix(all[last], "\n") || secret.New(strings.TrimSpace(part)).Simple() == "" {
			all = append(all, part)
		} else {
			all[last] += newSecretPrefix + part
		}
	}
	for _, one := range all {
		if len(all) > 1 {
			one = strings.TrimSpace(one)
		}
		if one != "" {
			out = append(out, newKeyMaterial(one))
		}
	}
	return out
}

// derive makes 32 bytes for one use of the secret.
func (m keyMaterial) derive(what string) []byte {
	key, _ := hkdf.Key(sha256.New, []byte(m.text.Reveal()), nil, "resilver "+what, 32) // fails only for a longer one
	return key
}

func (m keyMaterial) deriveBase64(what string, bytes int) secret.Secret {
	return secret.New(base64.StdEncoding.EncodeToString(m.derive(what)[:bytes]))
}

func (m keyMaterial) sidecarPassword() secret.Secret { return m.deriveBase64("account", 32) }

// replicationPassword has the 32 characters that MySQL takes at most for a source.
func (m keyMaterial) replicationPassword() secret.Secret { return m.deriveBase64("replication", 24) }

// nodeKeys are what one node needs from one secret to take part in the cluster.
type nodeKeys struct {
	Secret     string `json:"secret"` //nolint:gosec // only the secret's fingerprint
	CA         string `json:"ca"`     // the CA certificate, in PEM
	CertAndKey string `json:"cert_and_key"`
	GossipKey  string `json:"gossip_key"`
}

// keysFor returns the keys for o.Node. If m is a secret, it issues a new certificate, using o.Dir for temporary files.
func (m keyMaterial) keysFor(o Options) (keys nodeKeys, err error) {
	if m.isIssued() {
		return m.issued, nil
	}

	dir, err := os.MkdirTemp(o.Dir, "authority")
	if err != nil {
		return keys, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	if err := peer.InitCAFromSeed(dir, o.Cluster, m.derive("authority")); err != nil {
		return keys, err
	}
	issue, lifetime := peer.Issue, certValidity
	if o.Arbiter {
		issue, lifetime = peer.IssueArbiter, arbiterCertValidity
	}
	out := filepath.Join(dir, "issued")
	if err := issue(dir, out, o.Cluster, o.Node, []string{o.Node}, lifetime); err != nil {
		return keys, err
	}

	ca, caErr := os.ReadFile(filepath.Join(dir, peer.CACertFile))
	cert, certErr := os.ReadFile(filepath.Join(out, o.Node+".crt"))
	key, keyErr := os.ReadFile(filepath.Join(out, o.Node+".key"))
	keys = nodeKeys{Secret: m.id, CA: string(ca), CertAndKey: string(cert) + string(key), GossipKey: m.deriveBase64("gossip", 32).Reveal()}
	return keys, errors.Join(caErr, certErr, keyErr)
}

// writeKeyFiles creates the files in o.Dir that a bundle of `resilver setup` would provide. It writes the certificate before
// the CAs: a revoked CA must outlast the certificate that it signed, and a new CA is not in use yet.
func writeKeyFiles(o Options, valid []keyMaterial, uses string) error {
	var all []nodeKeys
	var authorities string
	for _, m := range valid {
		keys, err := m.keysFor(o)
		if err != nil {
			return err
		}
		all = append(all, keys)
		authorities += keys.CA
	}

	save := func(name, text string) error { return statedir.Save(filepath.Join(o.Dir, name), []byte(text)) }
	err := errors.Join(
		save(CertFile, all[indexByID(valid, uses)].CertAndKey),
		save(peer.CACertFile, authorities),
		save(bundle.GossipKeyFile, all[0].GossipKey+"\n"),
	)
	if o.Arbiter {
		return err
	}
	return errors.Join(err, save(ReplicationFile, valid[0].replicationPassword().Reveal()+"\n"))
}
