package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/config/quote"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/sys/proc"
)

// configure makes the text of the configuration: the one that is there, with what
// was asked to be changed, or the bundle's with what this server decides.
func (p *planner) configure(ctx context.Context) error {
	p.secretFiles = map[string]string{}
	existing, err := os.ReadFile(p.Root + bundle.ConfigDir + bundle.ConfigFile)
	switch {
	case errors.Is(err, fs.ErrNotExist) && p.Bundle == nil:
		return fmt.Errorf("this node has no %s%s yet: run `resilver setup` to create a bundle for each node, then `resilver install NODE%s`", bundle.ConfigDir, bundle.ConfigFile, bundle.Suffix)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("read the configuration: %w", err)
	}
	p.configText = string(existing)
	p.installed = len(existing) > 0
	if p.Bundle != nil {
		if err := p.unpackBundle(ctx); err != nil {
			return err
		}
	}
	if p.Mode != "" {
		if err := p.setMode(p.Mode); err != nil {
			return err
		}
	}
	if err := p.chooseFailover(len(existing) == 0); err != nil {
		return err
	}
	if p.ReplicateAs.User != "" {
		if p.setsUpReplication() {
			return errors.New("--replication-user cannot be used with this bundle: resilver creates the cluster's replication account itself")
		}
		if err := p.setReplicationAccount(p.ReplicateAs); err != nil {
			return err
		}
	}
	if err := p.loadConfig(); err != nil {
		return err
	}

	p.phase, err = boot.FirstStart(p.Root + p.Config.StateDir)
	return err
}

// unpackBundle takes what the bundle brings.
func (p *planner) unpackBundle(ctx context.Context) error {
	b := p.Bundle
	switch here := findLocalNode(ctx, b.Nodes, localAddresses()); here {
	case b.Node:
	case "":
		i := slices.IndexFunc(b.Nodes, func(n bundle.Node) bool { return n.Name == b.Node })
		p.Notes = append(p.Notes, fmt.Sprintf("%s is not a local address of this host, but the other nodes will connect to it. If it is wrong, run `resilver setup --cluster %s --renew %s=ADDRESS` and install the new bundles", b.Nodes[i].Address, b.Cluster, b.Node))
	default:
		return fmt.Errorf("this host is %s, but the bundle is for %s: install %s%s instead", here, b.Node, here, bundle.Suffix)
	}
	if p.ReplaceCA != "" {
		return p.unpackCAStep()
	}

	for name, text := range b.Files {
		if name != bundle.ConfigFile && (name != bundle.PasswordFile || p.sidecarUsesPassword()) {
			p.secretFiles[name] = text
		}
	}

	switch {
	case p.installed:
		if err := p.adoptClusterSettings(b.Files[bundle.ConfigFile]); err != nil {
			return err
		}
	case b.IsArbiter():
		p.configText = b.Files[bundle.ConfigFile]
	case p.Server == nil:
		return errNoServer
	default:
		p.configText = b.Files[bundle.ConfigFile] + p.mysqlSection()
	}
	return p.adoptWebhook(ctx)
}

// adoptClusterSettings takes into a configuration that is there what may change in a cluster: where
// its nodes are, and its virtual IP.
func (p *planner) adoptClusterSettings(text string) error {
	if err := p.adoptVirtualIP(); err != nil {
		return err
	}

	now, err := readClusterAddresses(text)
	if err != nil {
		return err
	}
	was, err := readClusterAddresses(p.configText)
	if err != nil {
		return err
	}
	if !slices.Equal(was.Join, now.Join) {
		join := []string{}
		for _, address := range now.Join {
			join = append(join, quote.YAML(address))
		}
		if err := p.setConfigKey("cluster.join", "["+strings.Join(join, ", ")+"]"); err != nil {
			return err
		}
	}
	if was.Advertise == now.Advertise {
		return nil
	}
	p.formerAdvertise = was.Advertise
	return p.setConfigKey("cluster.advertise", quote.YAML(now.Advertise))
}

// setMode sets what this node does. Heal is a leave that `resilver mode observe` takes back
// from all nodes; observe is a choice for this one, which goes on when the others heal.
func (p *planner) setMode(mode string) error {
	if err := p.setConfigKey("policy.mode", mode); err != nil {
		return err
	}
	from, to := config.SetupComment, "# this node alone"
	if mode == config.ModeHeal {
		from, to = to, from
	}
	p.configText = strings.Replace(p.configText, "mode: "+mode+" "+from, "mode: "+mode+" "+to, 1)
	return nil
}

func (p *planner) chooseFailover(first bool) (err error) {
	var named any
	_ = getKey(p.configText, "policy.failover", &named) // load says what is wrong
	// An empty server joins nodes for which that has been chosen.
	replicating := p.Server != nil && (p.Server.ReplicaCount() > 0 || p.Server.IsReplica())
	undecided := first && p.Failover == "" && named == nil
	if undecided && replicating && p.AskFailover != nil && len(p.Bundle.Nodes) >= 3 && !p.setsUpReplication() {
		p.Failover, err = p.AskFailover()
	}
	if err != nil || p.Failover == "" {
		return err
	}
	if p.Failover == config.FailoverAuto {
		p.Notes = append(p.Notes, "policy.failover must be auto on all nodes: after installing them, run `resilver config set policy.failover=auto policy.semi_sync=auto` (the second key makes it lossless)")
	}
	return p.setConfigKey("policy.failover", p.Failover)
}

// setConfigKey changes a key of the configuration, and leaves the rest of it to its owner.
func (p *planner) setConfigKey(key, value string) (err error) {
	was := p.configText
	if p.configText, err = setKey(p.configText, key, value); p.configText != was {
		p.editedKeys = append(p.editedKeys, key)
	}
	return err
}

// sidecarUsesPassword reports whether the sidecar's MySQL account logs in with a password.
func (p *planner) sidecarUsesPassword() bool {
	if p.Server == nil {
		return strings.Contains(p.configText, bundle.PasswordFile)
	}
	return p.Server.isMariaDB()
}

// mysqlSection returns the mysql section of a new configuration.
func (p *planner) mysqlSection() string {
	text := "mysql:\n  socket: " + quote.YAML(p.Server.Socket) + "\n"
	if p.Server.isMariaDB() {
		text += "  password_file: " + bundle.ConfigDir + bundle.PasswordFile + "\n"
	}
	if p.setsUpReplication() {
		text += "  replication: " + replicationValue(bundle.ReplicationUser) + "\n"
	}
	if p.NoSystemd {
		return text + "  service:\n    kind: supervise\n"
	}
	return text + "  service:\n    unit: " + quote.YAML(p.Server.Unit) + "\n"
}

// loadConfig reads the configuration as the sidecar will. The files that are still to be
// written beside it, with keys and passwords, are in memory until then: nothing of them
// stays behind, whatever ends this process.
func (p *planner) loadConfig() error {
	text, back := p.configText, []string{}
	for name, content := range p.secretFiles {
		path, err := p.createMemoryFile(name, content)
		if err != nil {
			return fmt.Errorf("prepare %s: %w", name, err)
		}
		text = regexp.MustCompile(regexp.QuoteMeta(bundle.ConfigDir+name)+`(["'\s,}]|$)`).ReplaceAllString(text, path+"$1")
		back = append([]string{path, bundle.ConfigDir + name}, back...) // fd/12 before fd/1
	}
	cfg, err := config.Load(strings.NewReader(text), bundle.ConfigDir+bundle.ConfigFile)
	if err != nil {
		return errors.New(strings.NewReplacer(back...).Replace(err.Error()))
	}
	for _, warning := range cfg.PasswordWarnings() {
		p.Notes = append(p.Notes, strings.NewReplacer(back...).Replace(config.Problems{warning}.Error()))
	}
	p.Config = cfg
	p.Node = p.Config.Node.Name
	if b := p.Bundle; b != nil && (b.Node != p.Node || b.Cluster != p.Config.Cluster.Name) {
		return fmt.Errorf("this node is already %s of cluster %s, but the bundle is for %s of cluster %s: to replace the installation, run `resilver uninstall --purge` first", p.Node, p.Config.Cluster.Name, b.Node, b.Cluster)
	}
	if b := p.Bundle; b != nil && b.IsArbiter() != cfg.Node.Arbiter {
		if p.ReplaceCA != "" {
			return fmt.Errorf("%s is installed as %s, but the bundle is for %s. Fix: delete the bundle, and repeat `resilver setup --replace-ca` with --arbiter before each arbiter and no other node", p.Node, nodeKind(cfg.Node.Arbiter), nodeKind(b.IsArbiter()))
		}
		return fmt.Errorf("%s is installed as %s, but the bundle is for %s: to replace the installation, run `resilver uninstall --purge` first", p.Node, nodeKind(cfg.Node.Arbiter), nodeKind(b.IsArbiter()))
	}
	return nil
}

// createMemoryFile puts a file into memory, where this process alone finds it.
func (p *planner) createMemoryFile(name, content string) (path string, err error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	if err != nil {
		return "", err
	}
	f := os.NewFile(uintptr(fd), name)
	p.memoryFiles = append(p.memoryFiles, f)
	_, err = f.WriteString(content)
	return proc.FDPath(fd), errors.Join(err, f.Chmod(0o600))
}

// clusterAddresses holds the node addresses in a configuration.
type clusterAddresses struct {
	Join      []string
	Advertise string
}

func readClusterAddresses(text string) (out clusterAddresses, err error) {
	if err = getKey(text, "cluster.join", &out.Join); err == nil {
		err = getKey(text, "cluster.advertise", &out.Advertise)
	}
	return out, err
}

// findLocalNode returns the name of the node that has one of the local addresses. It returns "" if none has, for
// example behind NAT.
func findLocalNode(ctx context.Context, nodes []bundle.Node, local []net.IP) string {
	for _, n := range nodes {
		for _, ip := range bundle.Resolve(ctx, n.Address) {
			if slices.ContainsFunc(local, ip.Equal) {
				return n.Name
			}
		}
	}
	return ""
}

// localAddresses are those of this machine by which others can reach it.
func localAddresses() (out []net.IP) {
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLoopback() {
			out = append(out, n.IP)
		}
	}
	return out
}
