package bundle

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/renameio/v2"
	"go.yaml.in/yaml/v4"

	"resilver/config"
	"resilver/config/quote"
	"resilver/gossip"
	"resilver/gossip/peer"
)

// Files beside those of the certificate authority (peer.InitCA).
const (
	GossipKeyFile = "gossip.key"
	PasswordFile  = "mysql.password" // of the sidecar's account on MariaDB
	nodesFile     = "nodes.yaml"
)

// validity is that of a node's certificate.
const validity = 365 * 24 * time.Hour

// Cluster is the directory in which a cluster was made. It stays there: its key
// makes certificates for any node.
type Cluster struct {
	Dir   string `yaml:"-"`
	Name  string `yaml:"cluster"`
	Nodes []Node `yaml:"nodes"`
	// Failover is policy.failover in its bundles; empty: nobody has chosen.
	Failover string `yaml:"failover,omitempty"`
	// SemiSync is policy.semi_sync in its bundles; empty unless the cluster was created with automatic failover.
	SemiSync string `yaml:"semi_sync,omitempty"`
}

// ErrNoCluster means that the directory holds no cluster yet.
var ErrNoCluster = errors.New("the directory contains no cluster")

// Create makes a cluster of these nodes in dir: authority, gossip key, password. Keys
// that `resilver certs init` has made there are taken as they are.
func Create(ctx context.Context, dir, name string, nodes ...Node) (*Cluster, error) {
	c := &Cluster{Dir: dir, Name: name}
	if _, err := c.with(ctx, nodes); err != nil {
		return nil, err
	}
	if _, err := os.Lstat(filepath.Join(dir, peer.CAKeyFile)); errors.Is(err, fs.ErrNotExist) {
		if err := peer.InitCA(dir, name); err != nil {
			return nil, err
		}
	}
	for name, secret := range map[string]string{GossipKeyFile: gossip.NewKey(), PasswordFile: rand.Text() + "\n"} {
		if err := peer.WriteNew(filepath.Join(dir, name), []byte(secret), 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
	}
	return c, c.Add(ctx, nodes...)
}

// Open reads a cluster that was made.
func Open(dir string) (*Cluster, error) {
	text, err := os.ReadFile(filepath.Join(dir, nodesFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", dir, ErrNoCluster)
	}
	c := &Cluster{Dir: dir}
	if err == nil {
		err = yaml.Unmarshal(text, c)
	}
	if err != nil {
		return nil, fmt.Errorf("read the cluster's nodes: %w", err)
	}
	return c, nil
}

// Add adds nodes, and refuses a name or an address that another has.
func (c *Cluster) Add(ctx context.Context, nodes ...Node) error {
	all, err := c.with(ctx, nodes)
	if err != nil {
		return err
	}
	return c.write(all)
}

func (c *Cluster) write(nodes []Node) error {
	c.Nodes = nodes
	text, err := yaml.Marshal(c)
	if err != nil {
		return fmt.Errorf("write the cluster's nodes: %w", err)
	}
	return renameio.WriteFile(filepath.Join(c.Dir, nodesFile), text, 0o600)
}

// SetFailover has later bundles name that as policy.failover.
func (c *Cluster) SetFailover(failover string) error {
	c.Failover = failover
	return c.write(c.Nodes)
}

// Remove takes a node off the list: later bundles do not name it.
func (c *Cluster) Remove(name string) error {
	all := slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return n.Name == name })
	return c.write(all)
}

// UpdateAddresses takes in where nodes are now, and says whether one is elsewhere than before:
// then every node needs a new bundle. One without an address is only named.
func (c *Cluster) UpdateAddresses(ctx context.Context, nodes []Node) (moved bool, err error) {
	all := slices.Clone(c.Nodes)
	for _, n := range nodes {
		i := slices.IndexFunc(all, func(known Node) bool { return known.Name == n.Name })
		if i < 0 {
			return false, fmt.Errorf("cluster %s has no node %q: use --add to add it", c.Name, n.Name)
		}
		if n.Address != "" && n.Address != all[i].Address {
			all[i].Address, moved = n.Address, true
		}
	}
	if !moved {
		return false, nil
	}
	again := Cluster{Dir: c.Dir, Name: c.Name}
	if err := again.Add(ctx, all...); err != nil {
		return false, err
	}
	c.Nodes = again.Nodes
	return true, nil
}

// with are the cluster's nodes and some more.
func (c *Cluster) with(ctx context.Context, nodes []Node) ([]Node, error) {
	all := slices.Clone(c.Nodes)
	for _, n := range nodes {
		if err := peer.CheckName("node", n.Name); err != nil {
			return nil, err
		}
		if _, err := advertised(ctx, n.Address); err != nil {
			return nil, err
		}
		for _, known := range all {
			cure := ""
			if n.Name == known.Name && slices.Contains(c.Nodes, known) {
				cure = fmt.Sprintf("; run `resilver setup --cluster %s --renew %s` to create a new bundle for it", quote.Shell(c.Name), quote.Shell(n.Name+"="+n.Address))
			}
			if n.Name == known.Name || n.Address == known.Address {
				return nil, fmt.Errorf("%s=%s conflicts with the existing node %s=%s%s", n.Name, n.Address, known.Name, known.Address, cure)
			}
		}
		all = append(all, n)
	}
	return all, nil
}

// Bundle makes one for a node of the cluster, with a new certificate.
func (c *Cluster) Bundle(ctx context.Context, name string) (Bundle, error) {
	b := Bundle{Format: Format, Cluster: c.Name, Node: name, Nodes: c.Nodes, Files: map[string]string{}}
	i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.Name == name })
	if i < 0 {
		return b, fmt.Errorf("cluster %s has no node %q", c.Name, name)
	}
	dir, err := os.MkdirTemp(c.Dir, ".issue-")
	if err != nil {
		return b, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if err := peer.Issue(c.Dir, dir, c.Name, name, []string{c.Nodes[i].Address}, validity); err != nil {
		return b, err
	}
	for name, from := range map[string]string{peer.CACertFile: dir, name + ".crt": dir, name + ".key": dir, GossipKeyFile: c.Dir, PasswordFile: c.Dir} {
		text, err := os.ReadFile(filepath.Join(from, name))
		if err != nil {
			return b, fmt.Errorf("create the bundle: %w", err)
		}
		b.Files[name] = string(text)
	}
	b.Files[ConfigFile], err = c.config(ctx, c.Nodes[i])
	return b, err
}

// policyComment goes above the section, because the comments at the ends of its lines
// decide whether they count as generated.
const policyComment = `# The generated policy lines are initial values, NOT necessarily those in effect:
# "resilver mode heal" and "resilver config set" override them cluster-wide without
# rewriting this file. Run "resilver config" to see the values in effect.
# To pin one of these lines on this node, end it with a comment of your own, replacing
# any generated comment. Other keys that you add always override cluster-wide values.
`

// config is the configuration of a node but for what its server decides.
func (c *Cluster) config(ctx context.Context, n Node) (string, error) {
	address, err := advertised(ctx, n.Address)
	if err != nil {
		return "", err
	}
	join := []string{}
	for _, other := range c.Nodes {
		join = append(join, quote.YAML(net.JoinHostPort(other.Address, strconv.Itoa(config.Default().Cluster.GossipPort))))
	}
	text := fmt.Sprintf(`# resilver configuration for %[1]s. See docs/configuration.md for all keys.
# Validate changes with "resilver check-config FILE".
node:
  name: %[7]s
cluster:
  name: %[2]s
  join: [%[3]s]
  advertise: %[4]s
  gossip_key_file: %[5]s
  tls:
    ca: %[6]s
    cert: %[8]s%[1]s.crt
    key: %[8]s%[1]s.key
`+policyComment+config.SetupPolicy, n.Name, quote.YAML(c.Name), strings.Join(join, ", "), quote.YAML(address), ConfigDir+GossipKeyFile, ConfigDir+peer.CACertFile, quote.YAML(n.Name), ConfigDir)
	if c.Failover != "" {
		text += "  failover: " + c.Failover + "\n"
	}
	if c.SemiSync != "" {
		text += "  semi_sync: " + c.SemiSync + "\n"
	}
	return text, nil
}

// Resolve returns the addresses that a name leads to, none where it leads nowhere.
func Resolve(ctx context.Context, address string) []net.IP {
	if ip := net.ParseIP(address); ip != nil {
		return []net.IP{ip}
	}
	ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", address)
	return ips
}

// advertised is the address by which the others reach a node: of a name, the first
// that is not this machine's own loopback.
func advertised(ctx context.Context, address string) (string, error) {
	for _, ip := range Resolve(ctx, address) {
		if !ip.IsLoopback() || address == ip.String() {
			return ip.String(), nil
		}
	}
	if host, port, err := net.SplitHostPort(address); err == nil {
		return "", fmt.Errorf("%s: write %s, without the port %s: install detects the server automatically", address, host, port)
	}
	return "", fmt.Errorf("cannot resolve %s: specify its IP address instead", address)
}
