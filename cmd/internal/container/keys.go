package container

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config/secret"
	"resilver/gossip/peer"
)

const (
	secretVariable = "RESILVER_SECRET" //nolint:gosec // the name of a variable
	leastSecret    = 16                // characters
	// validity is that of a node's certificate, which is made anew at every start.
	validity = 10 * 365 * 24 * time.Hour
	// replicationFile has the password of the account that replicas log in with.
	replicationFile = "replication.password"
)

// errNoSecret is what a cluster cannot begin without.
var errNoSecret = errors.New(secretVariable + "_FILE names no file, and " + secretVariable + " is not set: give all nodes the same secret, such as `openssl rand -hex 32` makes")

// orFile is a variable, or what the file holds that its _FILE names, as mounted secrets have it.
func orFile(environ lookup, name string) (string, error) {
	file := environ(name + "_FILE")
	if file == "" {
		return environ(name), nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("read %s_FILE: %w", name, err)
	}
	return strings.TrimSpace(string(text)), nil
}

// sharedSecret is what all certificates, keys and passwords of the cluster are made of.
func sharedSecret(environ lookup) (secret.Secret, error) {
	text, err := orFile(environ, secretVariable)
	switch {
	case err != nil:
		return secret.Secret{}, err
	case text == "":
		return secret.Secret{}, errNoSecret
	case len(text) < leastSecret:
		return secret.Secret{}, fmt.Errorf("the cluster's secret has %d characters: use at least %d, such as `openssl rand -hex 32` makes", len(text), leastSecret)
	}
	return secret.New(text), nil
}

// derive makes 32 bytes for one use of the secret.
func derive(s secret.Secret, what string) ([]byte, error) {
	return hkdf.Key(sha256.New, []byte(s.Reveal()), nil, "resilver "+what, 32)
}

// writeKeys makes in dir what a bundle of `resilver setup` has for a node.
func writeKeys(dir, cluster, node string, s secret.Secret) error {
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	for name, what := range map[string]string{bundle.GossipKeyFile: "gossip", bundle.PasswordFile: "account", replicationFile: "replication"} {
		key, err := derive(s, what)
		if err != nil {
			return err
		}
		if name == replicationFile {
			key = key[:24] // MySQL takes no more than 32 characters there
		}
		if err := peer.WriteNew(filepath.Join(dir, name), []byte(base64.StdEncoding.EncodeToString(key)+"\n"), 0o600); err != nil {
			return err
		}
	}
	seed, err := derive(s, "authority")
	if err != nil {
		return err
	}
	authority := filepath.Join(dir, "authority")
	if err := os.Mkdir(authority, 0o700); err != nil {
		return err
	}
	if err := peer.InitCAOf(authority, cluster, seed); err != nil {
		return err
	}
	err = peer.Issue(authority, dir, cluster, node, []string{node}, validity)
	return errors.Join(err, os.RemoveAll(authority))
}

// secretFiles are the variables that name files of secrets in the configuration.
var secretFiles = []string{"RESILVER_CLUSTER_GOSSIP_KEY_FILE", "RESILVER_CLUSTER_TLS_KEY", "RESILVER_MYSQL_PASSWORD_FILE", "RESILVER_MYSQL_REPLICATION_PASSWORD_FILE"}

// ownSecrets copies files of secrets that variables name, as they are mounted so that everybody
// in the container may read them, and names the copies.
func ownSecrets(environ []string, dir string) ([]string, error) {
	out := slices.Clone(environ)
	for i, one := range environ {
		name, path, _ := strings.Cut(one, "=")
		if !slices.Contains(secretFiles, name) || path == "" {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		own := filepath.Join(dir, strings.ToLower(name))
		if err := peer.WriteNew(own, text, 0o600); err != nil {
			return nil, err
		}
		out[i] = name + "=" + own
	}
	return out, nil
}
