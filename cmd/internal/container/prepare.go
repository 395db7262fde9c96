package container

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/clustersecret"
	"resilver/config"
	"resilver/gossip/peer"
	"resilver/healing/node/sandbox"
)

func lookupIn(environ []string) lookup {
	return func(name string) string {
		for _, one := range environ {
			if value, is := strings.CutPrefix(one, name+"="); is {
				return value
			}
		}
		return ""
	}
}

func nodeName(environ lookup) string {
	host, _ := os.Hostname()
	return cmp.Or(environ("RESILVER_NODE_NAME"), host)
}

// stateDirOf is state_dir, for what comes before there is a configuration.
func stateDirOf(environ lookup) string {
	return cmp.Or(environ("RESILVER_STATE_DIR"), config.Default().StateDir)
}

// prepare finds the server, and writes the configuration of the sidecar with its keys.
func prepare(ctx context.Context, o Options) (*node, error) {
	n := &node{o: o, environ: lookupIn(o.Environ)}
	name, cluster := nodeName(n.environ), n.environ("RESILVER_CLUSTER_NAME")
	if err := errors.Join(peer.CheckName("node", name), peer.CheckName("cluster", cluster)); err != nil {
		return nil, fmt.Errorf("check RESILVER_CLUSTER_NAME (the cluster name) and the host name (the node name): %w", err)
	}
	if err := errors.Join(os.MkdirAll(runDir, 0o755), os.RemoveAll(keysDir)); err != nil {
		return nil, err
	}
	ring, err := secretIn(n.environ, keysDir)
	if err != nil {
		return nil, err
	}
	if n.server, err = findServer(ctx, o.Command, name); err != nil {
		return nil, err
	}
	if n.cfg, err = n.configure(name, ring); err != nil {
		return nil, err
	}
	n.warnOfSecrets(ctx)
	named := n.server.socket
	if err = n.directories(usualSocket); err == nil && n.server.socket != named {
		n.cfg, err = n.configure(name, ring)
	}
	return n, err
}

// configure writes the sidecar's configuration: what variables say, and what follows from
// there being a container.
func (n *node) configure(name string, ring *clustersecret.Keyring) (*config.Config, error) {
	key := ring.File
	otherwise := map[string]string{
		"node.name": name, "mysql.socket": n.server.socket, "mysql.service.kind": config.ServiceSupervise,
		"cluster.gossip_key_file": key(bundle.GossipKeyFile), "cluster.tls.ca": key(peer.CACertFile), "cluster.tls.cert": key(clustersecret.CertFile), "cluster.tls.key": key(clustersecret.CertFile),
		"mysql.replication.user": clustersecret.ReplicationUser, "mysql.replication.password_file": key(clustersecret.ReplicationFile),
		"policy.former_primary": config.FormerPrimaryReadOnly, "policy.open_primary": config.OpenPrimaryAuto, "donor.os_user": "nobody",
		"http.listen": "0.0.0.0:" + httpPort, // of a network that is the container's own
	}
	if n.server.flavor == flavorMariaDB {
		var err error
		if otherwise["mysql.password_file"], err = ownPasswordFile(ring, stateDirOf(n.environ)); err != nil {
			return nil, err
		}
	}
	if _, limit, err := sandbox.MemoryAvailable(); err == nil && limit > 0 {
		otherwise["rebuild.mariabackup.use_memory"] = config.Size(min(max(limit/8, leastPrepares), mostPrepares)).String()
	}
	environ, err := ownSecrets(n.o.Environ, keysDir)
	if err != nil {
		return nil, err
	}
	text, err := config.FromEnvironment(environ, otherwise)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(runDir, bundle.ConfigFile)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil { //nolint:gosec // no secret is in it
		return nil, err
	}
	return config.LoadFile(path)
}

const httpPort = "7375"

// What preparing a copy may use of the container's memory, in bytes.
const (
	leastPrepares = 64 << 20
	mostPrepares  = 1 << 30
)
