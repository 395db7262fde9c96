// Package clustersecret derives the certificates, gossip key and passwords of a container cluster from one shared
// secret. It also rotates that secret online: first all nodes accept both secrets, then all use the new one, and
// finally an operator retires the old one.
//
// A secret is never sent or stored, because anyone who has the old one could eavesdrop. Each node reads the new
// secret from its own file. Passwords derive from the oldest valid secret, so they change only when that secret can
// no longer be used to fetch them.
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
	"slices"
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
	// newMark begins the line of a further secret: a secret itself may have several lines.
	newMark = "new:"
	least   = 16 // characters, as all releases had it
	// validity is that of a node's certificate, which is made anew at every start.
	validity = 10 * 365 * 24 * time.Hour
)

// material is one secret.
type material struct {
	id   string // the fingerprint of its authority
	text secret.Secret
}

func materialOf(text string) material {
	m := material{text: secret.New(text)}
	m.id = peer.CAFingerprint(m.derive("authority"))
	return m
}

// parse reads the secrets of a file, the oldest first. A single one is taken as it is.
// A release from before newMark takes all lines for one other secret: all nodes must be updated first.
func parse(text string) (out []material) {
	var all []string
	for i, part := range strings.Split(text, newMark) {
		last := len(all) - 1
		// A line that was appended to a file without a final newline has no beginning of its own.
		if i == 0 || all[last] == "" || strings.HasSuffix(all[last], "\n") || secret.New(strings.TrimSpace(part)).Simple() == "" {
			all = append(all, part)
		} else {
			all[last] += newMark + part
		}
	}
	for _, one := range all {
		if len(all) > 1 {
			one = strings.TrimSpace(one)
		}
		if one != "" {
			out = append(out, materialOf(one))
		}
	}
	return out
}

// derive makes 32 bytes for one use of the secret.
func (m material) derive(what string) []byte {
	key, _ := hkdf.Key(sha256.New, []byte(m.text.Reveal()), nil, "resilver "+what, 32) // fails only for a longer one
	return key
}

func (m material) word(what string, bytes int) secret.Secret {
	return secret.New(base64.StdEncoding.EncodeToString(m.derive(what)[:bytes]))
}

func (m material) ownPassword() secret.Secret { return m.word("account", 32) }

// replicationPassword has the 32 characters that MySQL takes at most for a source.
func (m material) replicationPassword() secret.Secret { return m.word("replication", 24) }

// certificates are that of the secret's authority, and one of it for the node, with its key.
func (m material) certificates(o Options) (authority, node []byte, err error) {
	dir, err := os.MkdirTemp(o.Dir, "authority")
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	out := filepath.Join(dir, "issued")
	if err := peer.InitCAFromSeed(dir, o.Cluster, m.derive("authority")); err != nil {
		return nil, nil, err
	}
	if err := peer.Issue(dir, out, o.Cluster, o.Node, []string{o.Node}, validity); err != nil {
		return nil, nil, err
	}
	authority, noAuthority := os.ReadFile(filepath.Join(dir, peer.CACertFile))
	cert, noCert := os.ReadFile(filepath.Join(out, o.Node+".crt"))
	key, noKey := os.ReadFile(filepath.Join(out, o.Node+".key"))
	return authority, slices.Concat(cert, key), errors.Join(noAuthority, noCert, noKey)
}

// write makes in o.Dir what a bundle of `resilver setup` has for a node. The certificate comes
// before the authorities: one that is ended must outlast it, and one that is added is not used yet.
func write(o Options, valid []material, uses string) error {
	var authorities, own []byte
	for _, m := range valid {
		authority, node, err := m.certificates(o)
		if err != nil {
			return err
		}
		if authorities = append(authorities, authority...); m.id == uses {
			own = node
		}
	}
	line := func(s secret.Secret) []byte { return []byte(s.Reveal() + "\n") }
	save := func(name string, text []byte) error { return statedir.Save(filepath.Join(o.Dir, name), text) }
	return errors.Join(save(CertFile, own), save(peer.CACertFile, authorities), save(bundle.GossipKeyFile, line(valid[0].word("gossip", 32))),
		save(ReplicationFile, line(valid[0].replicationPassword())))
}
