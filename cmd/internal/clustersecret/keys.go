// Package clustersecret derives the certificates, gossip key and passwords of a container cluster from one shared
// secret. It also rotates that secret online: first all nodes accept both secrets, then all use the new one, and
// finally an operator revokes the old one.
//
// A secret is never sent or stored, because anyone who has the old one could eavesdrop. Each node reads the new
// secret from its own file. Passwords derive from the oldest valid secret, so they change only when that secret can
// no longer be used to fetch them.
//
// An arbiter never gets the secret. It gets a credential with the keys that were derived for it, and follows the same
// rotation protocol with those.
//
// A [Keyring] holds a node's secrets, and opens no connection. A running sidecar wraps it in a [DataNode] or an
// [Arbiter]. Those query the other nodes (syncer.go), replace a stale gossip key (gossipkey.go) and revoke old secrets
// (revoke.go). Only package accounts changes a server. The package may import any package except resilver-lab's.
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

// The key files in [Options.Dir], in addition to the gossip key and the CA certificates.
const (
	// CertFile holds the node's certificate together with its private key, so that both are replaced atomically.
	CertFile = "node.pem"
	// ReplicationFile holds the password of the replication account.
	ReplicationFile = "replication.password"
)

// ReplicationUser is the account with which replicas log in to the primary.
const ReplicationUser = "resilver_replica"

const (
	// GenerateCommand is the shell command that generates a strong secret.
	GenerateCommand = "openssl rand -hex 32"
	// newSecretPrefix begins each additional secret in the secret file. A line break alone cannot separate secrets,
	// because a secret may have several lines.
	newSecretPrefix = "new:"
	// minSecretLength is in characters, and has been the same in all releases.
	minSecretLength = 16
	// certValidity is the lifetime of a data node's certificate, which is issued again at every start.
	certValidity = 10 * 365 * 24 * time.Hour
	// arbiterCertValidity makes an arbiter's certificate last as long as the CA, because an arbiter cannot renew it.
	// `node remove` and a rotation of the secret revoke it.
	arbiterCertValidity = 100 * 365 * 24 * time.Hour
)

// keyMaterial is one cluster secret or, on an arbiter, the keys that were issued from it.
type keyMaterial struct {
	id     string        // the fingerprint of the secret's CA
	text   secret.Secret // the secret; only on a data node
	issued nodeKeys      // only on an arbiter
}

// isIssued reports whether m holds an arbiter's issued keys instead of the secret itself.
func (m keyMaterial) isIssued() bool { return m.issued != nodeKeys{} }

// weakness returns why the secret could be guessed, or "". An arbiter cannot tell, because it lacks the secret.
func (m keyMaterial) weakness() string {
	if m.isIssued() {
		return ""
	}
	return m.text.WeakReason()
}

// newKeyMaterial returns the keyMaterial for the text of a cluster secret. The secret's ID is the fingerprint of the CA
// that is derived from it.
func newKeyMaterial(text string) keyMaterial {
	m := keyMaterial{text: secret.New(text)}
	m.id = peer.CAFingerprint(m.derive("authority"))
	return m
}

// parseSecrets returns the secrets in a data node's secret file, oldest first. A single secret is used verbatim, and
// several are trimmed of white space.
//
// A release that predates newSecretPrefix treats the whole file as one different secret, so all nodes must be upgraded
// before a rotation.
func parseSecrets(fileText string) []keyMaterial {
	texts := splitSecrets(fileText)

	var secrets []keyMaterial
	for _, text := range texts {
		if len(texts) > 1 {
			text = strings.TrimSpace(text)
		}
		if text != "" {
			secrets = append(secrets, newKeyMaterial(text))
		}
	}
	return secrets
}

// splitSecrets splits the text of a secret file into secrets, at each newSecretPrefix that begins a line. It also
// splits at a prefix in the middle of a line, if the text after it is random enough to be a secret. That happens when a
// line is appended to a file without a final newline. Any other occurrence of the prefix is part of a secret.
func splitSecrets(fileText string) []string {
	parts := strings.Split(fileText, newSecretPrefix)

	texts := []string{parts[0]}
	for _, part := range parts[1:] {
		last := len(texts) - 1
		beginsLine := texts[last] == "" || strings.HasSuffix(texts[last], "\n")
		isStrongSecret := secret.New(strings.TrimSpace(part)).WeakReason() == ""
		if beginsLine || isStrongSecret {
			texts = append(texts, part)
		} else {
			texts[last] += newSecretPrefix + part
		}
	}
	return texts
}

// derive derives 32 bytes from the secret. Each purpose gives an independent result.
func (m keyMaterial) derive(purpose string) []byte {
	// hkdf.Key fails only for a much longer output.
	key, _ := hkdf.Key(sha256.New, []byte(m.text.Reveal()), nil, "resilver "+purpose, 32)
	return key
}

// deriveBase64 derives size bytes (at most 32) from the cluster secret, and returns them in base64. Each purpose gives
// an independent result.
func (m keyMaterial) deriveBase64(purpose string, size int) secret.Secret {
	return secret.New(base64.StdEncoding.EncodeToString(m.derive(purpose)[:size]))
}

// sidecarPassword returns the password of the sidecar's own database account.
func (m keyMaterial) sidecarPassword() secret.Secret { return m.deriveBase64("account", 32) }

// replicationPassword derives the replication account's password from the cluster secret. It has 32 characters, the
// most that MySQL accepts for logging in to a replication source.
func (m keyMaterial) replicationPassword() secret.Secret { return m.deriveBase64("replication", 24) }

// nodeKeys are what one node needs from one secret to take part in the cluster.
type nodeKeys struct {
	Secret     string `json:"secret"` //nolint:gosec // only the secret's fingerprint
	CA         string `json:"ca"`     // the CA certificate, in PEM
	CertAndKey string `json:"cert_and_key"`
	GossipKey  string `json:"gossip_key"`
}

// keysFor returns the CA certificate, node certificate and gossip key of opts.Node. On a data node it derives them from
// the secret and issues a new certificate, using opts.Dir for temporary files. On an arbiter it returns the keys from
// the credential.
func (m keyMaterial) keysFor(opts Options) (keys nodeKeys, err error) {
	if m.isIssued() {
		return m.issued, nil
	}

	caDir, err := os.MkdirTemp(opts.Dir, "authority")
	if err != nil {
		return keys, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(caDir)) }()
	if err := peer.InitCAFromSeed(caDir, opts.Cluster, m.derive("authority")); err != nil {
		return keys, err
	}

	issue := peer.Issue
	validity := certValidity
	if opts.Arbiter {
		issue = peer.IssueArbiter
		validity = arbiterCertValidity
	}
	certDir := filepath.Join(caDir, "issued")
	if err := issue(caDir, certDir, opts.Cluster, opts.Node, []string{opts.Node}, validity); err != nil {
		return keys, err
	}

	ca, caErr := os.ReadFile(filepath.Join(caDir, peer.CACertFile))
	cert, certErr := os.ReadFile(filepath.Join(certDir, opts.Node+".crt"))
	key, keyErr := os.ReadFile(filepath.Join(certDir, opts.Node+".key"))
	keys = nodeKeys{
		Secret:     m.id,
		CA:         string(ca),
		CertAndKey: string(cert) + string(key),
		GossipKey:  m.deriveBase64("gossip", 32).Reveal(),
	}
	return keys, errors.Join(caErr, certErr, keyErr)
}

// writeKeyFiles writes this node's key files to opts.Dir. The node's certificate comes from the secret with the ID
// activeID, and the CA certificates come from all valid secrets. The gossip key and, on a data node, the replication
// password come from the oldest valid secret. Outside containers, `resilver setup` generates these files instead.
func writeKeyFiles(opts Options, valid []keyMaterial, activeID string) error {
	var allKeys []nodeKeys
	var caCerts string
	for _, m := range valid {
		keys, err := m.keysFor(opts)
		if err != nil {
			return err
		}
		allKeys = append(allKeys, keys)
		caCerts += keys.CA
	}

	// Write the certificate before the CAs, so that a revoked CA is removed only after the certificate that it signed.
	// A new CA can safely be written last, because no certificate uses it yet.
	save := func(name, text string) error { return statedir.Save(filepath.Join(opts.Dir, name), []byte(text)) }
	err := errors.Join(
		save(CertFile, allKeys[indexByID(valid, activeID)].CertAndKey),
		save(peer.CACertFile, caCerts),
		save(bundle.GossipKeyFile, allKeys[0].GossipKey+"\n"),
	)
	if opts.Arbiter {
		return err
	}
	return errors.Join(err, save(ReplicationFile, valid[0].replicationPassword().Reveal()+"\n"))
}
