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

// caDirSuffix ends the name of the directory that a cluster's authority is in.
const caDirSuffix = ".ca"

// setupFlags are the flags of setup.
type setupFlags struct {
	cluster, dir string
	add, renew   bool
	remove       string
	failover     string
	primary      string
	virtualIP    string
	webhook      webhookFlags
	arbiters     []string // NODE=ADDRESS
	ssh          bool
	replaceCA    bool
	from         string       // a copy of a data node's configuration directory
	remote       installFlags // what install gets over ssh
	moved        []string     // the nodes that get a new address
}

// mayRestart reports whether --restart applies to the node. A new address gives all nodes a new bundle, but is no
// reason to restart the others.
func (f setupFlags) mayRestart(node string) bool {
	return f.remote.restart && (len(f.moved) == 0 || slices.Contains(f.moved, node))
}

func (a *app) setupCommand() *cobra.Command {
	var f setupFlags
	c := &cobra.Command{
		Use: "setup --cluster NAME NODE=ADDRESS...", GroupID: "setup",
		Short: "Create a cluster's CA and one installation bundle per node",
		Long:  setupHelp,
		Example: "  resilver setup --cluster orders db1=10.0.0.11 db2=10.0.0.12 db3=10.0.0.13\n" +
			"  resilver setup --cluster orders --ssh --primary db1 --failover auto db1=10.0.0.11 db2=10.0.0.12 --arbiter arb=10.0.0.13\n" +
			"  resilver setup --cluster orders --add db4=10.0.0.14\n" +
			"  resilver setup --cluster orders --renew\n" +
			"  resilver setup --cluster orders --renew --ssh --virtual-ip 10.0.0.100\n" +
			"  resilver setup --cluster orders --renew --ssh --webhook-file slack.url",
		RunE: func(c *cobra.Command, args []string) error {
			if f.remove != "" && f.virtualIP != "" {
				return &usageError{errors.New("--remove and --virtual-ip cannot be combined: run them separately")}
			}
			if f.remove != "" && f.webhook.isSet() {
				return &usageError{errors.New("--remove cannot be combined with --webhook-file or --webhook-format: run them separately")}
			}
			if f.remove != "" && (f.replaceCA || f.remote.newReplicationPassword) {
				return &usageError{errors.New("--remove cannot be combined with --replace-ca or --new-replication-password: run them separately")}
			}
			if f.remove != "" {
				return a.setupRemove(f, args)
			}
			return a.setup(c.Context(), f, args)
		},
	}
	c.Flags().StringVar(&f.cluster, "cluster", "", "name of the cluster (required)")
	c.Flags().StringVar(&f.dir, "dir", "", "CA directory (default: ./CLUSTER.ca)")
	c.Flags().StringVar(&f.primary, "primary", "", "also set up replication, with `NODE` as the first primary; the other servers must be empty")
	c.Flags().StringArrayVar(&f.arbiters, "arbiter", nil, "an arbiter, as `NODE=ADDRESS`: a node that votes but has no mysqld; can be repeated")
	c.Flags().StringVar(&f.virtualIP, "virtual-ip", "", "an unused `ADDRESS` for the writable primary to hold, or \"ADDRESS dev INTERFACE\"; none removes it (default: unchanged)")
	f.webhook.register(c)
	c.Flags().BoolVar(&f.add, "add", false, "add nodes to the cluster")
	c.Flags().BoolVar(&f.renew, "renew", false, "create bundles with new certificates for the named nodes, or for all")
	c.Flags().BoolVar(&f.remote.newReplicationPassword, "new-replication-password", false, "with --renew: change the password of the replication account that --primary created")
	c.Flags().BoolVar(&f.replaceCA, "replace-ca", false, "give a running cluster a new CA because its CA directory is lost; list all nodes")
	c.Flags().StringVar(&f.from, "from", "", "with --replace-ca: a copy of a data node's /etc/resilver in `DIR` (default: read it over SSH)")
	c.Flags().StringVar(&f.remove, "remove", "", "omit `NODE` from future bundles; use resilver node remove to remove it from the running cluster")
	c.Flags().BoolVar(&f.ssh, "ssh", false, "also install on each node, using ssh and scp; a node may be given as NODE=USER@ADDRESS")
	c.Flags().BoolVar(&f.remote.restart, "restart", false, "with --ssh: restart a mysqld that holds data if a changed option requires it; with a new address, only on the moved nodes")
	c.Flags().BoolVar(&f.remote.provision, "provision", false, "with --ssh: turn empty servers into replicas")
	c.Flags().BoolVar(&f.remote.grantSysAdmin, "grant-sys-admin", false, "with --ssh: "+grantSysAdminUsage)
	c.Flags().StringVar(&f.remote.mode, "mode", "", "with --ssh or --primary: heal | observe (default: heal with --primary, otherwise observe)")
	c.Flags().StringVar(&f.failover, "failover", "", "auto | never: automatic failover, in a new cluster with managed semi-sync (default: prompt)")
	_ = c.MarkFlagRequired("cluster")
	return c
}

// setupOutput is the JSON of setup.
type setupOutput struct {
	Cluster string         `json:"cluster"`
	Dir     string         `json:"dir"` // of the authority
	Bundles []bundleOutput `json:"bundles"`
}

type bundleOutput struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	File    string `json:"file"`
	login   string // for ssh: [USER@]ADDRESS
}

// check refuses flags that contradict each other.
func (f setupFlags) check() error {
	changesCluster := f.add || f.renew || f.primary != "" || f.virtualIP != "" || f.webhook.isSet() || f.failover != "" || f.remote != installFlags{}

	var problem string
	switch {
	case f.replaceCA && changesCluster:
		problem = "--replace-ca keeps the cluster's settings, and takes only its nodes, --ssh, --from and --dir: make other changes afterwards"
	case f.replaceCA && !f.ssh && f.from == "":
		problem = "--replace-ca needs the cluster's passwords: add --ssh, or copy /etc/resilver from a data node and name the copy with --from"
	case f.from != "" && !f.replaceCA:
		problem = "--from requires --replace-ca"
	case f.remote.newReplicationPassword && !f.renew:
		problem = "--new-replication-password requires --renew"
	case f.add && f.renew:
		problem = "--add and --renew cannot be combined: run them separately"
	case f.add && f.virtualIP != "":
		problem = "--add and --virtual-ip cannot be combined: a new node gets the cluster's virtual IP automatically, and --renew --virtual-ip changes it"
	case f.add && f.webhook.isSet():
		problem = "--add cannot be combined with --webhook-file or --webhook-format: a new node gets the cluster's webhook automatically, and --renew --webhook-file changes it"
	case f.primary != "" && (f.add || f.renew):
		problem = "--primary applies only to a new cluster: omit it with --add and --renew, and use `resilver switch` to change the primary"
	case !f.ssh && (f.remote.restart || f.remote.provision || f.remote.grantSysAdmin || f.remote.mode != "" && f.primary == ""):
		problem = "--restart, --provision, --grant-sys-admin and --mode require --ssh; without it, pass them to `resilver install`"
	default:
		return cmp.Or(checkMode(f.remote.mode), checkFailover(f.failover))
	}
	return &usageError{errors.New(problem)}
}

func (a *app) setup(ctx context.Context, f setupFlags, args []string) error {
	f.dir = cmp.Or(f.dir, f.cluster+caDirSuffix)
	if err := f.check(); err != nil {
		return err
	}
	given, err := parseNodes(f, args)
	if err != nil {
		return &usageError{err}
	}

	if f.replaceCA {
		return a.replaceCA(ctx, f, given)
	}
	if f.virtualIP, err = parseVirtualIPFlag(f.virtualIP); err != nil {
		return &usageError{err}
	}
	webhook, err := f.webhook.read()
	if err != nil {
		return &usageError{err}
	}

	cluster, selected, err := a.defineCluster(ctx, f, given.nodes)
	if err != nil {
		return err
	}
	f.moved = cluster.Moved()
	if f.remote.newReplicationPassword {
		if err := cluster.ChangeReplicationPassword(); err != nil {
			return &usageError{err}
		}
		if cluster.Pending(bundle.PasswordChange) {
			safeFprintf(a.Stderr, "note: resuming an interrupted change of the replication password, with the password that it generated\n")
		}
	}
	if f.virtualIP != "" || f.remote.newReplicationPassword { // all data nodes must agree on it, whichever were named
		selected = slices.Concat(selected, bundle.DataNodes(cluster.Nodes))
	}
	if webhook != nil { // any node may send a message, so all need the same URL
		cluster.SetWebhook(*webhook)
		selected = cluster.Nodes
	}
	if warning := topologyWarning(cluster, f); warning != nil {
		a.printError(warning)
	}

	out := setupOutput{Cluster: cluster.Name, Dir: f.dir, Bundles: []bundleOutput{}}
	for _, n := range cluster.Nodes {
		if slices.ContainsFunc(selected, func(m bundle.Node) bool { return m.Name == n.Name }) {
			login := cmp.Or(given.logins[n.Name], n.Address)
			out.Bundles = append(out.Bundles, bundleOutput{n.Name, n.Address, n.Name + bundle.Suffix, login})
		}
	}
	if f.ssh && cluster.Bootstrap != nil {
		return a.bootstrapOverSSH(ctx, cluster, f, out.Bundles)
	}

	if f.ssh {
		if err := a.inspectOverSSH(ctx, cluster, f, out.Bundles); err != nil {
			return err
		}
	}
	if err := writeBundles(ctx, cluster, out.Bundles); err != nil {
		return err
	}
	if f.ssh {
		if err := a.installOverSSH(ctx, out, f); err != nil {
			return err
		}
	}
	if err := finishProcedures(cluster, f, out.Bundles); err != nil || f.ssh {
		return err
	}

	if a.wantsJSON() {
		return a.printJSON(out)
	}
	a.printInstallInstructions(f, out, given.nodes)
	return nil
}

// finishProcedures records that an address or password change is complete, so that the next command does not resume
// it. The bundles have been installed, or are the operator's to install.
func finishProcedures(cluster *bundle.Cluster, f setupFlags, bundles []bundleOutput) error {
	if len(bundles) == len(cluster.Nodes) {
		if err := cluster.FinishMove(); err != nil {
			return err
		}
	}

	if !f.remote.newReplicationPassword {
		return nil
	}
	return cluster.Finish(bundle.PasswordChange)
}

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

// printInstallInstructions prints the commands that install the bundles.
func (a *app) printInstallInstructions(f setupFlags, out setupOutput, given []bundle.Node) {
	dir, err := filepath.Abs(out.Dir)
	if err != nil {
		dir = out.Dir
	}
	var names, again []string
	for _, b := range out.Bundles {
		added := slices.ContainsFunc(given, func(n bundle.Node) bool { return n.Name == b.Node })
		if added || !f.add {
			names = append(names, b.Node)
		}
		if b.login == b.Address {
			again = append(again, b.Node)
		} else {
			again = append(again, b.Node+"="+b.login)
		}
	}
	switch which := strings.Join(names, ", "); {
	case f.add:
		a.printf("added %s to cluster %s\n\ninstall on each new node:\n", which, out.Cluster)
	case f.remote.newReplicationPassword:
		a.printf("created bundles with a new replication password for %s\n\ninstall them, the primary first:\n", which)
	case f.renew:
		a.printf("issued new certificates for %s\n\ninstall them:\n", which)
	default:
		a.printf("created cluster %s; its keys are in %s: keep that directory, but not on the nodes\n\ninstall on every node, in any order:\n", out.Cluster, dir)
	}
	program := executablePath()
	there := quote.Shell(quote.Shell("./" + filepath.Base(program))) // a shell here reads it, and one there
	flags := ""
	if f.remote.newReplicationPassword {
		flags = " --new-replication-password"
	}
	for _, b := range out.Bundles {
		a.printf("  scp %s %s %s && ssh -t %s sudo %s install %s%s\n", quote.Shell(program), b.File, quote.Shell(scpHost(b.login)+":"), quote.Shell(b.login), there, b.File, flags)
	}
	if f.primary != "" {
		a.printf("\nEmpty servers are restarted and become replicas of %s once all nodes are installed; `sudo resilver wait` on a node waits for that.\n"+
			"If %[1]s holds data, install it last and add --restart.\n", f.primary)
	}
	a.printf("\nOr run `%s` to install over SSH. Each bundle contains its node's keys: delete it afterwards.\n", f.renewCommand(again))
}

// commandWords returns the first words of another setup command for this cluster.
func (f setupFlags) commandWords() []string {
	words := []string{"resilver", "setup", "--cluster", f.cluster}
	if f.dir != f.cluster+caDirSuffix {
		words = append(words, "--dir", f.dir)
	}
	return words
}

// renewCommand returns the command that recreates the bundles of these nodes and installs them.
func (f setupFlags) renewCommand(nodes []string) string {
	words := []string{"resilver", "setup", "--cluster", f.cluster, "--renew", "--ssh"}
	if f.dir != f.cluster+caDirSuffix {
		words = append(words, "--dir", f.dir)
	}
	mustNotRestart := func(node string) bool {
		name, _, _ := strings.Cut(node, "=")
		return !f.mayRestart(name)
	}
	if f.remote.restart && !slices.ContainsFunc(nodes, mustNotRestart) {
		words = append(words, "--restart")
	}
	if f.remote.newReplicationPassword {
		words = append(words, "--new-replication-password")
	}
	if f.remote.grantSysAdmin {
		words = append(words, "--grant-sys-admin")
	}
	if f.remote.provision {
		words = append(words, "--provision")
	}
	if f.remote.mode != "" && f.primary == "" {
		words = append(words, "--mode", f.remote.mode)
	}
	return quote.Shell(append(words, nodes...)...)
}
