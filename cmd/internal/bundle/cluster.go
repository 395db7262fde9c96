package bundle

import (
	"context"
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

// certValidity is that of a node's certificate.
const certValidity = 5 * 365 * 24 * time.Hour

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
	// SwitchoverOnShutdown is policy.switchover_on_shutdown in its bundles; it is set together with SemiSync.
	SwitchoverOnShutdown bool `yaml:"switchover_on_shutdown,omitempty"`
	// Mode is policy.mode in its bundles; empty means observe.
	Mode string `yaml:"mode,omitempty"`
	// VirtualIP is node.virtual_ip of the data nodes, or [NoVirtualIP]; empty if setup was never given one.
	VirtualIP string `yaml:"virtual_ip,omitempty"`
	// Bootstrap is nil if the operator sets up replication.
	Bootstrap *Bootstrap `yaml:"bootstrap,omitempty"`
	// Draft is set while `resilver setup --ssh` has installed nothing. Until then the cluster may be defined again.
	Draft bool `yaml:"draft,omitempty"`
	// Moving are the nodes whose new address has not yet reached all other nodes.
	Moving []string `yaml:"moving,omitempty"`

	unsaved bool     // VirtualIP or an address differs from the saved definition
	moved   []string // see [Cluster.Moved]
	// newReplicationPassword is in the bundles, but not yet in Dir.
	newReplicationPassword string
	// newWebhook is in the bundles, but not yet in Dir.
	newWebhook *Webhook
}

// ErrNoCluster means that the directory holds no cluster yet.
var ErrNoCluster = errors.New("the directory contains no cluster")

// Create creates a cluster of these nodes in dir, with default settings. See [Cluster.Create].
func Create(ctx context.Context, dir, name string, nodes ...Node) (*Cluster, error) {
	c := &Cluster{Dir: dir, Name: name, Nodes: nodes}
	if err := c.Create(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

// Validate checks the nodes and roles of a cluster that is about to be created.
func (c *Cluster) Validate(ctx context.Context) error {
	empty := Cluster{Name: c.Name, VirtualIP: c.VirtualIP}
	if _, err := empty.checkedNodesWith(ctx, c.Nodes); err != nil {
		return err
	}
	return c.checkRoles()
}

// Create generates the CA, gossip key and passwords in c.Dir, and keeps those that already exist, such as the keys of
// `resilver certs init`. It saves the definition last, so an interrupted call can be repeated.
func (c *Cluster) Create(ctx context.Context) error {
	if err := c.Validate(ctx); err != nil {
		return err
	}
	if _, err := os.Lstat(filepath.Join(c.Dir, peer.CAKeyFile)); errors.Is(err, fs.ErrNotExist) {
		if err := peer.InitCA(c.Dir, c.Name); err != nil {
			return err
		}
	}

	secrets := map[string]string{GossipKeyFile: gossip.NewKey(), PasswordFile: generatePassword()}
	if c.Bootstrap != nil {
		secrets[ReplicationFile] = generatePassword()
	}
	for name, secret := range secrets {
		err := peer.WriteNew(filepath.Join(c.Dir, name), []byte(secret), 0o600)
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return c.saveWithNodes(c.Nodes)
}

// Recreate is [Cluster.Create] for a running cluster whose directory is lost. It takes the gossip key and the passwords
// from installed, which has the files of a data node by name, and replaces any that c.Dir holds. It begins a
// [CAReplacement].
func (c *Cluster) Recreate(ctx context.Context, installed map[string]string) error {
	secrets := []string{GossipKeyFile}
	if installed[PasswordFile] != "" { // only MariaDB has one
		secrets = append(secrets, PasswordFile)
	}
	if c.Bootstrap != nil {
		secrets = append(secrets, ReplicationFile)
	}
	for _, name := range secrets {
		if installed[name] == "" {
			return fmt.Errorf("%s is missing", name)
		}
	}

	// These come first, so that an interruption leaves no cluster with secrets that no node has.
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return err
	}
	if err := c.markPending(CAReplacement); err != nil {
		return err
	}
	for _, name := range secrets {
		if err := c.writeSecret(name, installed[name]); err != nil {
			return err
		}
	}
	if err := c.saveWebhook(); err != nil {
		return err
	}
	return c.Create(ctx)
}

func (c *Cluster) writeSecret(name, text string) error {
	return renameio.WriteFile(filepath.Join(c.Dir, name), []byte(text), 0o600, renameio.WithStaticPermissions(0o600))
}

// Node returns the node with this name.
func (c *Cluster) Node(name string) (Node, bool) {
	i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.Name == name })
	if i < 0 {
		return Node{}, false
	}
	return c.Nodes[i], true
}

// Commit ends the draft state, and saves a changed virtual IP, address, webhook or replication password. It must
// precede the first installation.
func (c *Cluster) Commit() error {
	if err := c.saveWebhook(); err != nil {
		return err
	}
	if c.newReplicationPassword != "" {
		if err := c.writeSecret(ReplicationFile, c.newReplicationPassword); err != nil {
			return err
		}
		if err := c.markPending(PasswordChange); err != nil { // second, so that the old password is never taken for the new one
			return err
		}
	}

	if !c.Draft && !c.unsaved {
		return nil
	}
	c.Draft, c.unsaved = false, false
	return c.saveWithNodes(c.Nodes)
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
	all, err := c.checkedNodesWith(ctx, nodes)
	if err != nil {
		return err
	}
	return c.saveWithNodes(all)
}

func (c *Cluster) saveWithNodes(nodes []Node) error {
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
	return c.saveWithNodes(c.Nodes)
}

// Remove omits a node from later bundles.
func (c *Cluster) Remove(name string) error {
	if c.Bootstrap != nil && c.Bootstrap.Primary == name {
		c.Bootstrap.Primary = "" // a later node of this name is an ordinary replica
	}
	all := slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return n.Name == name })
	return c.saveWithNodes(all)
}

// UpdateAddresses sets the addresses of the given nodes, and skips those without one. It reports whether a node has
// moved, now or in an interrupted setup. Every node then needs a new bundle. [Cluster.Commit] saves the change.
func (c *Cluster) UpdateAddresses(ctx context.Context, nodes []Node) (moved bool, err error) {
	all := slices.Clone(c.Nodes)
	for _, n := range nodes {
		i := slices.IndexFunc(all, func(known Node) bool { return known.Name == n.Name })
		if i < 0 {
			return false, fmt.Errorf("cluster %s has no node %q: use --add to add it", c.Name, n.Name)
		}
		if n.Arbiter && !all[i].Arbiter {
			return false, fmt.Errorf("%s is a data node, not an arbiter: to change that, remove the node and add it again", n.Name)
		}
		if n.Address != "" && (n.Address != all[i].Address || slices.Contains(c.Moving, n.Name)) {
			all[i].Address = n.Address
			c.moved = append(c.moved, n.Name)
		}
	}
	if len(c.moved) == 0 {
		return false, nil
	}
	empty := Cluster{Name: c.Name, VirtualIP: c.VirtualIP}
	if _, err := empty.checkedNodesWith(ctx, all); err != nil {
		return false, err
	}
	c.Nodes, c.unsaved = all, true
	c.Moving = slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.Moving, c.moved))))
	return true, nil
}

// FinishMove records that every node has the current addresses.
func (c *Cluster) FinishMove() error {
	if len(c.Moving) == 0 {
		return nil
	}
	c.Moving = nil
	return c.saveWithNodes(c.Nodes)
}

// Moved returns the nodes to which [Cluster.UpdateAddresses] has given a new address.
func (c *Cluster) Moved() []string { return c.moved }

// checkedNodesWith are the cluster's nodes and some more.
func (c *Cluster) checkedNodesWith(ctx context.Context, nodes []Node) ([]Node, error) {
	all := slices.Clone(c.Nodes)
	for _, n := range nodes {
		if err := peer.CheckName("node", n.Name); err != nil {
			return nil, err
		}
		if _, err := advertisedIP(ctx, n.Address); err != nil {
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
	return all, c.CheckVirtualIP(ctx, all)
}

// Bundle creates a node's bundle, with a new certificate.
func (c *Cluster) Bundle(ctx context.Context, name string) (Bundle, error) {
	b := Bundle{Format: c.bundleFormat(), Cluster: c.Name, Node: name, Nodes: c.Nodes, Files: map[string]string{}}
	node, found := c.Node(name)
	if !found {
		return b, fmt.Errorf("cluster %s has no node %q", c.Name, name)
	}

	dir, err := os.MkdirTemp(c.Dir, ".issue-")
	if err != nil {
		return b, err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	issue := peer.IssueArbiter
	sources := map[string]string{peer.CACertFile: dir, name + ".crt": dir, name + ".key": dir, GossipKeyFile: c.Dir}
	if !node.Arbiter { // only data nodes get database passwords
		issue = peer.Issue
		b.Bootstrap = c.Bootstrap
		b.VirtualIP = c.VirtualIP
		sources[PasswordFile] = c.Dir
		if c.Bootstrap != nil {
			sources[ReplicationFile] = c.Dir
		}
	}
	if err := issue(c.Dir, dir, c.Name, name, []string{node.Address}, certValidity); err != nil {
		return b, err
	}

	for file, from := range sources {
		text, err := os.ReadFile(filepath.Join(from, file))
		if err != nil {
			return b, fmt.Errorf("create the bundle: %w", err)
		}
		b.Files[file] = string(text)
	}
	if c.newReplicationPassword != "" && !node.Arbiter {
		b.Files[ReplicationFile] = c.newReplicationPassword
	}
	if err := c.addWebhook(&b); err != nil {
		return b, err
	}
	b.Files[ConfigFile], err = c.renderConfig(ctx, node)
	return b, err
}

// bundleFormat returns the format of the cluster's bundles. With an arbiter, the data nodes also need a binary that knows
// arbiters.
func (c *Cluster) bundleFormat() int {
	if c.hasVirtualIP() {
		return formatVirtualIP
	}
	if c.Bootstrap != nil || len(DataNodes(c.Nodes)) < len(c.Nodes) {
		return formatRoles
	}
	return formatPlain
}

// policyComment goes above the section, because the comments at the ends of its lines
// decide whether they count as generated.
const policyComment = `# The generated policy lines are initial values, NOT necessarily those in effect:
# "resilver mode heal" and "resilver config set" override them cluster-wide without
# rewriting this file. Run "resilver config" to see the values in effect.
# To pin one of these lines on this node, end it with a comment of your own, replacing
# any generated comment. Other keys that you add always override cluster-wide values.
`

// renderConfig returns a node's configuration without the mysql section, which depends on its server.
func (c *Cluster) renderConfig(ctx context.Context, n Node) (string, error) {
	address, err := advertisedIP(ctx, n.Address)
	if err != nil {
		return "", err
	}
	join := []string{}
	for _, other := range c.Nodes {
		join = append(join, quote.YAML(net.JoinHostPort(other.Address, strconv.Itoa(config.Default().Cluster.GossipPort))))
	}

	nodeKeys := ""
	switch {
	case n.Arbiter:
		nodeKeys = "\n  arbiter: true"
	case c.hasVirtualIP():
		nodeKeys = "\n  virtual_ip: " + quote.YAML(c.VirtualIP)
	}
	policy := config.SetupPolicy
	if c.Mode != "" {
		policy = strings.Replace(policy, "mode: "+config.ModeObserve, "mode: "+c.Mode, 1)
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
`+policyComment, n.Name, quote.YAML(c.Name), strings.Join(join, ", "), quote.YAML(address), ConfigDir+GossipKeyFile, ConfigDir+peer.CACertFile, quote.YAML(n.Name)+nodeKeys, ConfigDir)
	text += policy
	if c.Failover != "" {
		text += "  failover: " + c.Failover + "\n"
	}
	if c.SemiSync != "" {
		text += "  semi_sync: " + c.SemiSync + "\n"
	}
	if c.SwitchoverOnShutdown {
		text += "  switchover_on_shutdown: true\n"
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

// advertisedIP is the address by which the others reach a node: of a name, the first
// that is not this machine's own loopback.
func advertisedIP(ctx context.Context, address string) (string, error) {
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
