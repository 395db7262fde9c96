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

func lookupIn(environ []string) envLookup {
	return func(name string) string {
		for _, one := range environ {
			if value, is := strings.CutPrefix(one, name+"="); is {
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

// stateDirOf returns state_dir, for the steps that run before the configuration exists.
func stateDirOf(environ envLookup) string {
	return cmp.Or(environ("RESILVER_STATE_DIR"), config.Default().StateDir)
}

// prepare finds the server, and writes the configuration of the sidecar with its keys.
func prepare(ctx context.Context, o Options) (*node, error) {
	n := &node{opts: o, environ: lookupIn(o.Environ)}
	name := nodeName(n.environ)
	ring, err := prepareKeys(n.environ)
	if err != nil {
		return nil, err
	}
	if n.server, err = findServer(ctx, o.Command, name); err != nil {
		return nil, err
	}
	if n.cfg, err = n.configure(name, ring); err != nil {
		return nil, err
	}
	n.warnAboutReadableSecrets(ctx)
	named := n.server.socket
	if err = n.prepareDirectories(defaultSocket); err == nil && n.server.socket != named {
		n.cfg, err = n.configure(name, ring)
	}
	return n, err
}

func checkNames(environ envLookup) error {
	err := errors.Join(peer.CheckName("node", nodeName(environ)), peer.CheckName("cluster", environ("RESILVER_CLUSTER_NAME")))
	if err != nil {
		return fmt.Errorf("check RESILVER_CLUSTER_NAME (the cluster name) and the host name (the node name): %w", err)
	}
	return nil
}

// prepareKeys replaces the keys of the container's previous start.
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
		"cluster.gossip_key_file": ring.File(bundle.GossipKeyFile),
		"cluster.tls.ca":          ring.File(peer.CACertFile),
		"cluster.tls.cert":        ring.File(clustersecret.CertFile),
		"cluster.tls.key":         ring.File(clustersecret.CertFile),
		"http.listen":             "0.0.0.0:" + httpPort, // the container has its own network
	}
}

// configure writes and loads a data node's configuration.
func (n *node) configure(name string, ring *clustersecret.Keyring) (*config.Config, error) {
	otherwise := memberDefaults(name, ring)
	maps.Copy(otherwise, map[string]string{
		"mysql.socket":                    n.server.socket,
		"mysql.service.kind":              config.ServiceSupervise,
		"mysql.replication.user":          clustersecret.ReplicationUser,
		"mysql.replication.password_file": ring.File(clustersecret.ReplicationFile),
		"policy.former_primary":           config.FormerPrimaryReadOnly,
		"policy.open_primary":             config.OpenPrimaryAuto,
		"donor.os_user":                   "nobody",
	})
	if n.server.flavor == flavorMariaDB {
		var err error
		if otherwise["mysql.password_file"], err = ensureSidecarPasswordFile(ring, stateDirOf(n.environ)); err != nil {
			return nil, err
		}
	}

	if err := writeConfig(n.opts.Environ, otherwise); err != nil {
		return nil, err
	}
	return config.LoadFile(configPath)
}

const configPath = runDir + "/" + bundle.ConfigFile

// writeConfig writes the configuration file from the environment. Keys without a variable get their defaults.
func writeConfig(environ []string, defaults map[string]string) error {
	environ, err := copyMountedSecrets(environ, keysDir)
	if err != nil {
		return err
	}
	text, err := config.FromEnvironment(environ, defaults)
	if err != nil {
		return err
	}
	return os.WriteFile(configPath, []byte(text), 0o644) //nolint:gosec // it contains no secret
}

const httpPort = "7375"
