package container

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/gossip/peer"
	"resilver/healing/private"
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

// prepare finds the server, and writes the configuration of the sidecar with its keys.
func prepare(ctx context.Context, o Options) (*node, error) {
	n := &node{o: o, environ: lookupIn(o.Environ)}
	name, cluster := n.environ("RESILVER_NODE_NAME"), n.environ("RESILVER_CLUSTER_NAME")
	if name == "" {
		name, _ = os.Hostname()
	}
	if err := errors.Join(peer.CheckName("node", name), peer.CheckName("cluster", cluster)); err != nil {
		return nil, fmt.Errorf("RESILVER_CLUSTER_NAME names the cluster, and the host name the node: %w", err)
	}
	shared, err := sharedSecret(n.environ)
	if err != nil {
		return nil, err
	}
	if n.server, err = findServer(ctx, o.Command, name); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(runDir, 0o755); err != nil {
		return nil, err
	}
	if err := writeKeys(filepath.Join(runDir, "keys"), cluster, name, shared); err != nil {
		return nil, fmt.Errorf("make this node's keys: %w", err)
	}
	if n.cfg, err = n.configure(name); err != nil {
		return nil, err
	}
	n.warnOfSecrets(ctx)
	named := n.server.socket
	if err = n.directories(usualSocket); err == nil && n.server.socket != named {
		n.cfg, err = n.configure(name)
	}
	return n, err
}

// configure writes the sidecar's configuration: what variables say, and what follows from
// there being a container.
func (n *node) configure(name string) (*config.Config, error) {
	key := func(file string) string { return filepath.Join(runDir, "keys", file) }
	otherwise := map[string]string{
		"node.name": name, "mysql.socket": n.server.socket, "mysql.service.kind": config.ServiceSupervise,
		"cluster.gossip_key_file": key(bundle.GossipKeyFile), "cluster.tls.ca": key(peer.CACertFile), "cluster.tls.cert": key(name + ".crt"), "cluster.tls.key": key(name + ".key"),
		"mysql.replication.user": replicationUser, "mysql.replication.password_file": key(replicationFile),
		"policy.former_primary": config.FormerClose, "donor.os_user": "nobody",
		"http.listen": "0.0.0.0:" + httpPort, // of a network that is the container's own
	}
	if n.server.flavor == flavorMariaDB {
		otherwise["mysql.password_file"] = key(bundle.PasswordFile)
	}
	if _, limit, err := private.MemoryLeft(); err == nil && limit > 0 {
		otherwise["rebuild.mariabackup.use_memory"] = config.Size(min(max(limit/8, leastPrepares), mostPrepares)).String()
	}
	environ, err := ownSecrets(n.o.Environ, filepath.Join(runDir, "keys"))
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
