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

// configure builds the text of the node's configuration in memory, and loads it into p.Config. It starts from the
// installed configuration file. At the first installation it starts from the file in the bundle instead, and adds the
// settings of this server. It then applies the changes that the operator has requested.
func (p *planner) configure(ctx context.Context) error {
	p.credentialFiles = map[string]string{}
	existing, err := os.ReadFile(p.Root + bundle.ConfigDir + bundle.ConfigFile)
	switch {
	case errors.Is(err, fs.ErrNotExist) && p.Bundle == nil:
		return fmt.Errorf("this node has no %s%s yet: run `resilver setup` to create a bundle for each node, then `resilver install NODE%s`",
			bundle.ConfigDir, bundle.ConfigFile, bundle.Suffix)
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
	if err := p.chooseFailover(!p.installed); err != nil {
		return err
	}
	if p.ReplicationLogin.User != "" {
		if p.setsUpReplication() {
			return errors.New("--replication-user cannot be used with this bundle: resilver creates the cluster's replication account itself")
		}
		if err := p.setReplicationAccount(p.ReplicationLogin); err != nil {
			return err
		}
	}

	if err := p.loadConfig(); err != nil {
		return err
	}
	p.phase, err = boot.LoadFirstStartPhase(p.Root + p.Config.StateDir)
	return err
}

// unpackBundle reads p.Bundle, the node's installation file from `resilver setup`. It copies the configuration into
// p.configText, and the keys, certificates and passwords into p.credentialFiles. On an installed node it keeps the
// existing configuration, and updates only the nodes' addresses, the virtual IP, the webhook and the backup settings.
// It writes nothing to disk.
func (p *planner) unpackBundle(ctx context.Context) error {
	if err := p.refuseOtherNodesBundle(ctx); err != nil {
		return err
	}
	if p.ReplaceCA != "" {
		return p.unpackCAStep()
	}

	b := p.Bundle
	for name, text := range b.Files {
		isUnusedPassword := name == bundle.PasswordFile && !p.sidecarUsesPassword()
		if name != bundle.ConfigFile && !isUnusedPassword {
			p.credentialFiles[name] = text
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
	if err := p.adoptWebhook(ctx); err != nil {
		return err
	}
	return p.adoptBackup(ctx)
}

// refuseOtherNodesBundle returns an error if p.Bundle, the installation file for one node, is meant for another host.
// That is the case if this host has the address of another node that the file lists. If this host has none of the
// listed addresses, as behind NAT, it only adds a note.
func (p *planner) refuseOtherNodesBundle(ctx context.Context) error {
	b := p.Bundle
	localNode := findLocalNode(ctx, b.Nodes, localAddresses())
	if localNode == b.Node {
		return nil
	}
	if localNode != "" {
		return fmt.Errorf("this host is %s, but the bundle is for %s: install %s%s instead", localNode, b.Node, localNode, bundle.Suffix)
	}

	i := slices.IndexFunc(b.Nodes, func(n bundle.Node) bool { return n.Name == b.Node })
	p.Notes = append(p.Notes, fmt.Sprintf("%s is not a local address of this host, but the other nodes will connect to it. If it is wrong, run `resilver setup --cluster %s --renew %s=ADDRESS` and install the new bundles",
		b.Nodes[i].Address, b.Cluster, b.Node))
	return nil
}

// adoptClusterSettings updates an existing configuration with the settings that may change during a cluster's life:
// the virtual IP and the addresses of the nodes.
func (p *planner) adoptClusterSettings(bundleConfig string) error {
	if err := p.adoptVirtualIP(); err != nil {
		return err
	}

	wanted, err := readClusterAddresses(bundleConfig)
	if err != nil {
		return err
	}
	current, err := readClusterAddresses(p.configText)
	if err != nil {
		return err
	}

	if !slices.Equal(current.Join, wanted.Join) {
		join := []string{}
		for _, address := range wanted.Join {
			join = append(join, quote.YAML(address))
		}
		if err := p.setConfigKey("cluster.join", "["+strings.Join(join, ", ")+"]"); err != nil {
			return err
		}
	}

	if current.Advertise == wanted.Advertise {
		return nil
	}
	p.formerAdvertise = current.Advertise
	return p.setConfigKey("cluster.advertise", quote.YAML(wanted.Advertise))
}

// setMode sets the configuration key policy.mode on this node, and adjusts the YAML comment after the value. That
// comment determines whether a cluster-wide mode overrides the value. The value "heal" gets [config.SetupComment],
// which allows the override, so that `resilver mode observe` still stops healing on all nodes. The value "observe" gets
// another comment, so that this node keeps observing when the others heal.
func (p *planner) setMode(mode string) error {
	if err := p.setConfigKey("policy.mode", mode); err != nil {
		return err
	}

	const pinnedComment = "# this node alone"
	wanted := pinnedComment
	if mode == config.ModeHeal {
		wanted = config.SetupComment
	}

	line := "mode: " + mode + " "
	for _, generated := range []string{pinnedComment, config.SetupComment, config.FormerSetupComment} {
		p.configText = strings.Replace(p.configText, line+generated, line+wanted, 1)
	}
	return nil
}

// chooseFailover sets the configuration key policy.failover to the value from the command line. If neither the command
// line nor the configuration has a value, it may ask the operator. It asks only at a first installation, on a server
// that already takes part in replication, in a cluster of at least three nodes. Without a value, the key stays
// unchanged.
func (p *planner) chooseFailover(firstInstall bool) error {
	var configured any
	_ = getKey(p.configText, "policy.failover", &configured) // loadConfig reports the error
	undecided := firstInstall && p.Failover == "" && configured == nil
	// An empty server joins a cluster that has already made this choice.
	replicating := p.Server != nil && (p.Server.ReplicaCount() > 0 || p.Server.IsReplica())

	if undecided && replicating && p.AskFailover != nil && len(p.Bundle.Nodes) >= 3 && !p.setsUpReplication() {
		var err error
		if p.Failover, err = p.AskFailover(); err != nil {
			return err
		}
	}
	if p.Failover == "" {
		return nil
	}

	if p.Failover == config.FailoverAuto {
		p.Notes = append(p.Notes, "policy.failover must be auto on all nodes: after installing them, run `resilver config set policy.failover=auto policy.semi_sync=auto` (the second key makes it lossless)")
	}
	return p.setConfigKey("policy.failover", p.Failover)
}

// setConfigKey changes one key in the text of the configuration, and leaves the rest as the operator wrote it.
func (p *planner) setConfigKey(key, value string) error {
	edited, err := setKey(p.configText, key, value)
	if edited != p.configText {
		p.configText = edited
		p.editedKeys = append(p.editedKeys, key)
	}
	return err
}

// sidecarUsesPassword reports whether the sidecar's MySQL account logs in with a password. It does on MariaDB. If
// mysqld has not been inspected, the result is whether the configuration mentions the password file.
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

// loadConfig parses and validates the configuration as the sidecar will. The key and password files that it names have
// not been written yet, so they are provided as in-memory files. No secret is left on disk if this process is killed.
func (p *planner) loadConfig() error {
	text := p.configText
	var pathPairs []string // each in-memory path, followed by the path that it stands for
	for name, content := range p.credentialFiles {
		memoryPath, err := p.createMemoryFile(name, content)
		if err != nil {
			return fmt.Errorf("prepare %s: %w", name, err)
		}

		finalPath := bundle.ConfigDir + name
		text = regexp.MustCompile(regexp.QuoteMeta(finalPath)+`(["'\s,}]|$)`).ReplaceAllString(text, memoryPath+"$1")
		// The pair is prepended, so that a longer path such as fd/12 is replaced before its prefix fd/1.
		pathPairs = append([]string{memoryPath, finalPath}, pathPairs...)
	}
	restorePaths := strings.NewReplacer(pathPairs...).Replace

	cfg, err := config.Load(strings.NewReader(text), bundle.ConfigDir+bundle.ConfigFile)
	if err != nil {
		return errors.New(restorePaths(err.Error()))
	}
	for _, warning := range cfg.PasswordWarnings() {
		p.Notes = append(p.Notes, restorePaths(config.Problems{warning}.Error()))
	}

	// The unit's drop-in has a digest of the backup settings, which must not depend on a file descriptor.
	cfg.Backup.S3.SecretAccessKeyFile = restorePaths(cfg.Backup.S3.SecretAccessKeyFile)

	p.Config = cfg
	p.Node = cfg.Node.Name
	return p.refuseMismatchedBundle()
}

// refuseMismatchedBundle returns an error if p.Bundle, the node's installation file, does not match the loaded
// configuration. The two must agree on the node's name, on the cluster's name, and on whether the node is an arbiter.
func (p *planner) refuseMismatchedBundle() error {
	b := p.Bundle
	if b == nil {
		return nil
	}
	if b.Node != p.Node || b.Cluster != p.Config.Cluster.Name {
		return fmt.Errorf("this node is already %s of cluster %s, but the bundle is for %s of cluster %s: to replace the installation, run `resilver uninstall --purge` first",
			p.Node, p.Config.Cluster.Name, b.Node, b.Cluster)
	}
	if b.IsArbiter() == p.Config.Node.Arbiter {
		return nil
	}

	installedKind, bundleKind := nodeKind(p.Config.Node.Arbiter), nodeKind(b.IsArbiter())
	if p.ReplaceCA != "" {
		return fmt.Errorf("%s is installed as %s, but the bundle is for %s. Fix: delete the bundle, and repeat `resilver setup --replace-ca` with --arbiter before each arbiter and no other node",
			p.Node, installedKind, bundleKind)
	}
	return fmt.Errorf("%s is installed as %s, but the bundle is for %s: to replace the installation, run `resilver uninstall --purge` first",
		p.Node, installedKind, bundleKind)
}

// createMemoryFile stores content in an in-memory file, and returns a path to it that is valid only in this process.
// [Prepare] closes the file when it returns.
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

func readClusterAddresses(configText string) (addresses clusterAddresses, err error) {
	if err := getKey(configText, "cluster.join", &addresses.Join); err != nil {
		return addresses, err
	}
	err = getKey(configText, "cluster.advertise", &addresses.Advertise)
	return addresses, err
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

// localAddresses returns this host's IP addresses, except the loopback addresses.
func localAddresses() (ips []net.IP) {
	addresses, _ := net.InterfaceAddrs()
	for _, address := range addresses {
		if network, ok := address.(*net.IPNet); ok && !network.IP.IsLoopback() {
			ips = append(ips, network.IP)
		}
	}
	return ips
}

// setReplicationAccount puts the account with which a replica logs in to its source into the planned configuration. It
// sets the configuration key mysql.replication, and adds the password file to p.credentialFiles.
func (p *planner) setReplicationAccount(login Login) error {
	p.credentialFiles[bundle.ReplicationFile] = login.Password.Reveal() + "\n"

	// Set the keys one by one, because the section may also name this node's TLS files.
	if err := p.setConfigKey("mysql.replication.password_file", bundle.ConfigDir+bundle.ReplicationFile); err != nil {
		return err
	}
	return p.setConfigKey("mysql.replication.user", quote.YAML(login.User))
}

// replicationValue returns the YAML value of the configuration key mysql.replication, which names the replication user
// and its password file.
func replicationValue(user string) string {
	return fmt.Sprintf("{user: %s, password_file: %s}", quote.YAML(user), bundle.ConfigDir+bundle.ReplicationFile)
}
