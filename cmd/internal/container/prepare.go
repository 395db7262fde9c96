package container

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/clustersecret"
	"resilver/config"
	"resilver/gossip/peer"
)

// lookupIn returns a lookup function for a list of NAME=VALUE entries. The first entry for a name wins.
func lookupIn(environ []string) envLookup {
	return func(name string) string {
		for _, variable := range environ {
			if value, found := strings.CutPrefix(variable, name+"="); found {
				return value
			}
		}
		return ""
	}
}

func nodeName(environ envLookup) string {
	host, _ := os.Hostname()
	return cmp.Or(environ("RESILVER_NODE_NAME"), host)
}

// stateDirOf returns the sidecar's state directory, from the environment or else the default. It serves the steps that
// run before the configuration exists.
func stateDirOf(environ envLookup) string {
	return cmp.Or(environ("RESILVER_STATE_DIR"), config.Default().StateDir)
}

// prepare returns the node that this container will run, without starting any of its processes. It finds the image's
// mysqld, writes the sidecar's keys and configuration, and creates the directories that they need.
func prepare(ctx context.Context, opts Options) (*node, error) {
	n := &node{opts: opts, environ: lookupIn(opts.Environ)}
	name := nodeName(n.environ)
	ring, err := prepareKeys(n.environ)
	if err != nil {
		return nil, err
	}

	if n.server, err = findServer(ctx, opts.Command, name); err != nil {
		return nil, err
	}
	if n.cfg, err = n.configure(name, ring); err != nil {
		return nil, err
	}
	n.warnAboutReadableSecrets(ctx)

	configuredSocket := n.server.socket
	if err := n.prepareDirectories(defaultSocket); err != nil {
		return n, err
	}
	if n.server.socket != configuredSocket { // the socket has moved, so the sidecar needs its new path
		n.cfg, err = n.configure(name, ring)
	}
	return n, err
}

// checkNames returns an error if the node name or the cluster name is invalid.
func checkNames(environ envLookup) error {
	err := errors.Join(peer.CheckName("node", nodeName(environ)), peer.CheckName("cluster", environ("RESILVER_CLUSTER_NAME")))
	if err != nil {
		return fmt.Errorf("check RESILVER_CLUSTER_NAME (the cluster name) and the host name (the node name): %w", err)
	}
	return nil
}

// prepareKeys deletes the key files of the container's previous start, and writes new ones, derived from the secret in
// the environment. It first validates the names of the node and the cluster.
func prepareKeys(environ envLookup) (*clustersecret.Keyring, error) {
	if err := checkNames(environ); err != nil {
		return nil, err
	}
	if err := errors.Join(os.MkdirAll(runDir, 0o755), os.RemoveAll(keysDir)); err != nil {
		return nil, err
	}
	return openKeyring(environ, keysDir)
}

// memberDefaults returns the default settings that data nodes and arbiters share, by configuration key.
func memberDefaults(name string, ring *clustersecret.Keyring) map[string]string {
	return map[string]string{
		"node.name":               name,
		"cluster.gossip_key_file": ring.KeyFilePath(bundle.GossipKeyFile),
		"cluster.tls.ca":          ring.KeyFilePath(peer.CACertFile),
		"cluster.tls.cert":        ring.KeyFilePath(clustersecret.CertFile),
		"cluster.tls.key":         ring.KeyFilePath(clustersecret.CertFile),
		"http.listen":             "0.0.0.0:" + httpPort, // the container has its own network
	}
}

// configure writes and loads a data node's configuration.
func (n *node) configure(name string, ring *clustersecret.Keyring) (*config.Config, error) {
	defaults := memberDefaults(name, ring)
	maps.Copy(defaults, map[string]string{
		"mysql.socket":                    n.server.socket,
		"mysql.service.kind":              config.ServiceSupervise,
		"mysql.replication.user":          clustersecret.ReplicationUser,
		"mysql.replication.password_file": ring.KeyFilePath(clustersecret.ReplicationFile),
		"policy.former_primary":           config.FormerPrimaryReadOnly,
		"policy.open_primary":             config.OpenPrimaryAuto,
		"donor.os_user":                   "nobody",
	})
	if n.server.flavor == flavorMariaDB {
		var err error
		if defaults["mysql.password_file"], err = ensureSidecarPasswordFile(ring, stateDirOf(n.environ)); err != nil {
			return nil, err
		}
	}

	if err := writeConfig(n.opts.Environ, defaults); err != nil {
		return nil, err
	}
	return config.LoadFile(ConfigPath)
}

// ConfigPath is the configuration file that a container generates.
const ConfigPath = runDir + "/" + bundle.ConfigFile

// writeConfig generates the sidecar's configuration file from the RESILVER_* environment variables, and writes it to
// ConfigPath. The map defaults provides values, by configuration key, for variables that are not set.
func writeConfig(environ []string, defaults map[string]string) error {
	environ, err := copyMountedSecrets(environ, keysDir)
	if err != nil {
		return err
	}
	text, err := config.FromEnvironment(environ, defaults)
	if err != nil {
		return err
	}
	return os.WriteFile(ConfigPath, []byte(text), 0o644) //nolint:gosec // it contains no secret
}

const httpPort = "7375"
