package cli

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/config/quote"
)

// caDirSuffix is appended to the cluster's name to form the default name of its CA directory.
const caDirSuffix = ".ca"

// setupFlags are the flags of setup.
type setupFlags struct {
	cluster   string
	dir       string // the CA directory
	add       bool
	renew     bool
	remove    string
	failover  string
	primary   string
	virtualIP string
	webhook   webhookFlags
	backup    backupFlags
	arbiters  []string // NODE=ADDRESS
	ssh       bool
	replaceCA bool
	from      string       // a copy of a data node's configuration directory
	remote    installFlags // the flags that are passed on to install over SSH
	moved     []string     // the nodes that get a new address
}

// mayRestart reports whether setup may restart mysqld on the node. That requires --restart. If some nodes get a new
// address, only those may be restarted, although all nodes get a new bundle.
func (flags setupFlags) mayRestart(node string) bool {
	return flags.remote.restart && (len(flags.moved) == 0 || slices.Contains(flags.moved, node))
}

func (a *app) setupCommand() *cobra.Command {
	var flags setupFlags
	c := &cobra.Command{
		Use:     "setup --cluster NAME NODE=ADDRESS...",
		GroupID: "setup",
		Short:   "Create a cluster's CA and one installation bundle per node",
		Long:    setupHelp,
		Example: "  resilver setup --cluster orders db1=10.0.0.11 db2=10.0.0.12 db3=10.0.0.13\n" +
			"  resilver setup --cluster orders --ssh --primary db1 --failover auto db1=10.0.0.11 db2=10.0.0.12 --arbiter arb=10.0.0.13\n" +
			"  resilver setup --cluster orders --add db4=10.0.0.14\n" +
			"  resilver setup --cluster orders --renew\n" +
			"  resilver setup --cluster orders --renew --ssh --virtual-ip 10.0.0.100\n" +
			"  resilver setup --cluster orders --renew --ssh --webhook-file slack.url\n" +
			"  resilver setup --cluster orders --renew --ssh --backup-store /mnt/backups/orders --backup-schedule '0 2 * * *'",
		RunE: func(c *cobra.Command, args []string) error {
			if flags.remove != "" && flags.virtualIP != "" {
				return &usageError{errors.New("--remove and --virtual-ip cannot be combined: run them separately")}
			}
			if flags.remove != "" && flags.webhook.isSet() {
				return &usageError{errors.New("--remove cannot be combined with --webhook-file or --webhook-format: run them separately")}
			}
			if flags.remove != "" && flags.backup.isSet() {
				return &usageError{errors.New("--remove cannot be combined with the --backup flags: run them separately")}
			}
			if flags.remove != "" && (flags.replaceCA || flags.remote.newReplicationPassword) {
				return &usageError{errors.New("--remove cannot be combined with --replace-ca or --new-replication-password: run them separately")}
			}

			if flags.remove != "" {
				return a.setupRemove(flags, args)
			}
			return a.setup(c.Context(), flags, args)
		},
	}

	c.Flags().StringVar(&flags.cluster, "cluster", "", "name of the cluster (required)")
	c.Flags().StringVar(&flags.dir, "dir", "", "CA directory (default: ./CLUSTER.ca)")
	c.Flags().StringVar(&flags.primary, "primary", "",
		"also set up replication, with `NODE` as the first primary; the other servers must be empty")
	c.Flags().StringArrayVar(&flags.arbiters, "arbiter", nil,
		"an arbiter, as `NODE=ADDRESS`: a node that votes but has no mysqld; can be repeated")
	c.Flags().StringVar(&flags.virtualIP, "virtual-ip", "",
		"an unused `ADDRESS` for the writable primary to hold, or \"ADDRESS dev INTERFACE\"; none removes it (default: unchanged)")
	flags.webhook.register(c)
	flags.backup.register(c)
	c.Flags().BoolVar(&flags.add, "add", false, "add nodes to the cluster")
	c.Flags().BoolVar(&flags.renew, "renew", false,
		"create bundles with new certificates for the named nodes, or for all")
	c.Flags().BoolVar(&flags.remote.newReplicationPassword, "new-replication-password", false,
		"with --renew: change the password of the replication account that --primary created")
	c.Flags().BoolVar(&flags.replaceCA, "replace-ca", false,
		"give a running cluster a new CA because its CA directory is lost; list all nodes")
	c.Flags().StringVar(&flags.from, "from", "",
		"with --replace-ca: a copy of a data node's /etc/resilver in `DIR` (default: read it over SSH)")
	c.Flags().StringVar(&flags.remove, "remove", "",
		"omit `NODE` from future bundles; use resilver node remove to remove it from the running cluster")
	c.Flags().BoolVar(&flags.ssh, "ssh", false,
		"also install on each node, using ssh and scp; a node may be given as NODE=USER@ADDRESS")
	c.Flags().BoolVar(&flags.remote.restart, "restart", false,
		"with --ssh: restart a mysqld that holds data if a changed option requires it; with a new address, only on the moved nodes")
	c.Flags().BoolVar(&flags.remote.provision, "provision", false, "with --ssh: turn empty servers into replicas")
	c.Flags().BoolVar(&flags.remote.grantSysAdmin, "grant-sys-admin", false, "with --ssh: "+grantSysAdminUsage)
	c.Flags().StringVar(&flags.remote.mode, "mode", "",
		"with --ssh or --primary: heal | observe (default: heal with --primary, otherwise observe)")
	c.Flags().StringVar(&flags.failover, "failover", "",
		"auto | never: automatic failover, in a new cluster with managed semi-sync (default: prompt)")
	_ = c.MarkFlagRequired("cluster")
	return c
}

// setupOutput is the JSON of setup.
type setupOutput struct {
	Cluster string         `json:"cluster"`
	Dir     string         `json:"dir"` // the CA directory
	Bundles []bundleOutput `json:"bundles"`
}

type bundleOutput struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	File    string `json:"file"`
	login   string // for ssh: [USER@]ADDRESS
}

// check returns a usage error if the flags of `resilver setup` contradict each other, or if --mode or --failover has an
// invalid value.
func (flags setupFlags) check() error {
	changesCluster := flags.add || flags.renew || flags.primary != "" || flags.virtualIP != "" ||
		flags.webhook.isSet() || flags.backup.isSet() || flags.failover != "" || flags.remote != installFlags{}
	needsSSH := flags.remote.restart || flags.remote.provision || flags.remote.grantSysAdmin ||
		flags.remote.mode != "" && flags.primary == ""

	var problem string
	switch {
	case flags.replaceCA && changesCluster:
		problem = "--replace-ca keeps the cluster's settings, and takes only its nodes, --ssh, --from and --dir: make other changes afterwards"
	case flags.replaceCA && !flags.ssh && flags.from == "":
		problem = "--replace-ca needs the cluster's passwords: add --ssh, or copy /etc/resilver from a data node and name the copy with --from"
	case flags.from != "" && !flags.replaceCA:
		problem = "--from requires --replace-ca"
	case flags.remote.newReplicationPassword && !flags.renew:
		problem = "--new-replication-password requires --renew"
	case flags.add && flags.renew:
		problem = "--add and --renew cannot be combined: run them separately"
	case flags.add && flags.virtualIP != "":
		problem = "--add and --virtual-ip cannot be combined: a new node gets the cluster's virtual IP automatically, and --renew --virtual-ip changes it"
	case flags.add && flags.webhook.isSet():
		problem = "--add cannot be combined with --webhook-file or --webhook-format: a new node gets the cluster's webhook automatically, and --renew --webhook-file changes it"
	case flags.add && flags.backup.isSet():
		problem = "--add cannot be combined with the --backup flags: a new node gets the cluster's backup settings automatically, and --renew with those flags changes them"
	case flags.primary != "" && (flags.add || flags.renew):
		problem = "--primary applies only to a new cluster: omit it with --add and --renew, and use `resilver switch` to change the primary"
	case needsSSH && !flags.ssh:
		problem = "--restart, --provision, --grant-sys-admin and --mode require --ssh; without it, pass them to `resilver install`"
	default:
		return cmp.Or(checkModeFlag(flags.remote.mode), checkFailoverFlag(flags.failover))
	}
	return &usageError{errors.New(problem)}
}

// setup runs `resilver setup`, except for --remove. It creates or updates the cluster's definition in the CA directory.
// It then creates a bundle for each node that needs one: a file with the node's configuration, certificate and keys.
// With --ssh, it also installs the bundles.
func (a *app) setup(ctx context.Context, flags setupFlags, args []string) error {
	flags.dir = cmp.Or(flags.dir, flags.cluster+caDirSuffix)
	if err := flags.check(); err != nil {
		return err
	}
	given, err := parseNodes(flags, args)
	if err != nil {
		return &usageError{err}
	}

	if flags.replaceCA {
		return a.replaceCA(ctx, flags, given)
	}
	if flags.virtualIP, err = parseVirtualIPFlag(flags.virtualIP); err != nil {
		return &usageError{err}
	}
	webhook, err := flags.webhook.read()
	if err != nil {
		return &usageError{err}
	}
	backup, err := flags.backup.read(flags.dir)
	if err != nil {
		return &usageError{err}
	}

	cluster, selected, err := a.defineCluster(ctx, flags, given.nodes)
	if err != nil {
		return err
	}
	flags.moved = cluster.Moved()
	if flags.remote.newReplicationPassword {
		if err := cluster.ChangeReplicationPassword(); err != nil {
			return &usageError{err}
		}
		if cluster.IsPending(bundle.PasswordChange) {
			safeFprintf(a.Stderr, "note: resuming an interrupted change of the replication password, with the password that it generated\n")
		}
	}

	cluster.SetBackup(backup)

	// All data nodes must agree on the virtual IP, the backup settings and the password, even if the operator has named
	// only some.
	if flags.virtualIP != "" || flags.backup.isSet() || flags.remote.newReplicationPassword {
		selected = slices.Concat(selected, bundle.DataNodes(cluster.Nodes))
	}
	if webhook != nil { // any node may send a message, so all need the same URL
		cluster.SetWebhook(*webhook)
		selected = cluster.Nodes
	}
	if warning := topologyWarning(cluster, flags); warning != nil {
		a.printError(warning)
	}

	return a.deliverBundles(ctx, cluster, flags, selected, given)
}

// deliverBundles creates an installation bundle (configuration, certificate and keys) for each selected node. With
// --ssh, it installs the bundles on the nodes. Otherwise it writes them to files and prints how to install them.
func (a *app) deliverBundles(
	ctx context.Context, cluster *bundle.Cluster, flags setupFlags, selected []bundle.Node, given nodeArguments,
) error {
	out := setupOutput{Cluster: cluster.Name, Dir: flags.dir, Bundles: []bundleOutput{}}
	for _, node := range cluster.Nodes {
		if slices.ContainsFunc(selected, func(n bundle.Node) bool { return n.Name == node.Name }) {
			login := cmp.Or(given.logins[node.Name], node.Address)
			out.Bundles = append(out.Bundles, newBundleOutput(node, login))
		}
	}
	if flags.ssh && cluster.Bootstrap != nil {
		return a.bootstrapOverSSH(ctx, cluster, flags, out.Bundles)
	}

	if flags.ssh {
		if err := a.inspectOverSSH(ctx, cluster, flags, out.Bundles); err != nil {
			return err
		}
	}
	if err := writeBundles(ctx, cluster, out.Bundles); err != nil {
		return err
	}
	if flags.ssh {
		if err := a.installOverSSH(ctx, out, flags); err != nil {
			return err
		}
	}
	if err := markChangesComplete(cluster, flags, out.Bundles); err != nil {
		return err
	}

	if flags.ssh {
		out.Bundles = []bundleOutput{} // they were installed and deleted
	}
	if a.wantsJSON() {
		return a.printJSON(out)
	}
	if !flags.ssh {
		a.printInstallInstructions(flags, out, given.nodes)
	}
	return nil
}

// newBundleOutput returns the description of a node's bundle file, without creating the file. login is the node's
// [USER@]ADDRESS for ssh.
func newBundleOutput(node bundle.Node, login string) bundleOutput {
	return bundleOutput{Node: node.Name, Address: node.Address, File: node.Name + bundle.Suffix, login: login}
}

// markChangesComplete records in the CA directory that setup has finished changing node addresses or the replication
// password. The next `resilver setup` would otherwise resume the change. The parameter bundles lists the installation
// bundles that setup has just installed or written. An address change is complete only if that list covers every node.
func markChangesComplete(cluster *bundle.Cluster, flags setupFlags, bundles []bundleOutput) error {
	if len(bundles) == len(cluster.Nodes) {
		if err := cluster.FinishMove(); err != nil {
			return err
		}
	}

	if !flags.remote.newReplicationPassword {
		return nil
	}
	return cluster.Finish(bundle.PasswordChange)
}

// writeBundles creates each of the bundles and writes it to its file. It first saves any changes to the cluster's
// settings in the CA directory.
func writeBundles(ctx context.Context, cluster *bundle.Cluster, bundles []bundleOutput) error {
	if err := cluster.Commit(); err != nil {
		return err
	}

	for _, wanted := range bundles {
		b, err := cluster.Bundle(ctx, wanted.Node)
		if err != nil {
			return err
		}
		if err := b.Write(wanted.File); err != nil {
			return err
		}
	}
	return nil
}

// printInstallInstructions prints the commands with which the operator installs the bundles. listedNodes are the nodes
// on setup's command line.
func (a *app) printInstallInstructions(flags setupFlags, out setupOutput, listedNodes []bundle.Node) {
	a.printSetupHeading(flags, out, listedNodes)

	binary := executablePath()
	remoteBinary := quote.Shell(quote.Shell("./" + filepath.Base(binary))) // the local and the remote shell both parse it
	installArgs := ""
	if flags.remote.newReplicationPassword {
		installArgs = " --new-replication-password"
	}
	for _, b := range out.Bundles {
		a.printf("  scp %s %s %s && ssh -t %s sudo %s install %s%s\n",
			quote.Shell(binary), b.File, quote.Shell(scpHost(b.login)+":"),
			quote.Shell(b.login), remoteBinary, b.File, installArgs)
	}
	if flags.primary != "" {
		a.printf("\nEmpty servers are restarted and become replicas of %s once all nodes are installed; `sudo resilver wait` on a node waits for that.\n"+
			"If %[1]s holds data, install it last and add --restart.\n", flags.primary)
	}

	var nodeArgs []string
	for _, b := range out.Bundles {
		if b.login == b.Address {
			nodeArgs = append(nodeArgs, b.Node)
		} else {
			nodeArgs = append(nodeArgs, b.Node+"="+b.login)
		}
	}
	quotedCommand := flags.renewCommand(nodeArgs)
	a.printf("\nOr run `%s` to install over SSH. Each bundle contains its node's keys: delete it afterwards.\n",
		quotedCommand)
}

// printSetupHeading prints what setup has created, as the introduction to the installation commands.
func (a *app) printSetupHeading(flags setupFlags, out setupOutput, listedNodes []bundle.Node) {
	caDir, err := filepath.Abs(out.Dir)
	if err != nil {
		caDir = out.Dir
	}

	var names []string
	for _, b := range out.Bundles {
		isGiven := slices.ContainsFunc(listedNodes, func(n bundle.Node) bool { return n.Name == b.Node })
		if isGiven || !flags.add {
			names = append(names, b.Node)
		}
	}
	nodeList := strings.Join(names, ", ")

	switch {
	case flags.add:
		a.printf("added %s to cluster %s\n\ninstall on each new node:\n", nodeList, out.Cluster)
	case flags.remote.newReplicationPassword:
		a.printf("created bundles with a new replication password for %s\n\ninstall them, the primary first:\n", nodeList)
	case flags.renew && flags.backup.isSet():
		a.printf("created bundles with the new backup settings for %s\n\ninstall them:\n", nodeList)
	case flags.renew:
		a.printf("issued new certificates for %s\n\ninstall them:\n", nodeList)
	default:
		a.printf("created cluster %s; its keys are in %s: keep that directory, but not on the nodes\n\ninstall on every node, in any order:\n",
			out.Cluster, caDir)
	}
}

// commandWords returns `resilver setup --cluster NAME` as separate words, with --dir if it is not the default. Messages
// append flags to it to suggest a command.
func (flags setupFlags) commandWords() []string {
	words := []string{"resilver", "setup", "--cluster", flags.cluster}
	if flags.dir != flags.cluster+caDirSuffix {
		words = append(words, "--dir", flags.dir)
	}
	return words
}

// renewCommand returns a shell-quoted `resilver setup --renew --ssh` command, for a message to suggest. The command
// recreates and installs the bundles of the given nodes, with the current installation flags. Each element of nodes is
// NAME or NAME=LOGIN.
func (flags setupFlags) renewCommand(nodes []string) string {
	words := []string{"resilver", "setup", "--cluster", flags.cluster, "--renew", "--ssh"}
	if flags.dir != flags.cluster+caDirSuffix {
		words = append(words, "--dir", flags.dir)
	}

	mustNotRestart := func(node string) bool {
		name, _, _ := strings.Cut(node, "=")
		return !flags.mayRestart(name)
	}
	if flags.remote.restart && !slices.ContainsFunc(nodes, mustNotRestart) {
		words = append(words, "--restart")
	}

	if flags.remote.newReplicationPassword {
		words = append(words, "--new-replication-password")
	}
	if flags.remote.grantSysAdmin {
		words = append(words, "--grant-sys-admin")
	}
	if flags.remote.provision {
		words = append(words, "--provision")
	}
	if flags.remote.mode != "" && flags.primary == "" {
		words = append(words, "--mode", flags.remote.mode)
	}
	return quote.Shell(append(words, nodes...)...)
}
