package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/config/quote"
)

// authoritySuffix ends the name of the directory that a cluster's authority is in.
const authoritySuffix = ".ca"

// setupFlags are the flags of setup.
type setupFlags struct {
	cluster, dir string
	add, renew   bool
	remove       string
	failover     string
	ssh          bool
	remote       installFlags // what install gets over ssh
}

func (a *app) setupCommand() *cobra.Command {
	var f setupFlags
	c := &cobra.Command{
		Use: "setup --cluster NAME NODE=ADDRESS...", GroupID: "setup",
		Short: "Create a cluster's CA and one installation bundle per node",
		Long:  setupHelp,
		Example: "  resilver setup --cluster orders db1=10.0.0.11 db2=10.0.0.12 db3=10.0.0.13\n" +
			"  resilver setup --cluster orders --add db4=10.0.0.14\n" +
			"  resilver setup --cluster orders --renew",
		RunE: func(c *cobra.Command, args []string) error {
			if f.remove != "" {
				return a.setupWithout(f, args)
			}
			return a.setup(c.Context(), f, args)
		},
	}
	c.Flags().StringVar(&f.cluster, "cluster", "", "name of the cluster (required)")
	c.Flags().StringVar(&f.dir, "dir", "", "CA directory (default: ./CLUSTER.ca)")
	c.Flags().BoolVar(&f.add, "add", false, "add nodes to the cluster")
	c.Flags().BoolVar(&f.renew, "renew", false, "create bundles with new certificates for the named nodes, or for all")
	c.Flags().StringVar(&f.remove, "remove", "", "omit `NODE` from future bundles; use resilver node remove to remove it from the running cluster")
	c.Flags().BoolVar(&f.ssh, "ssh", false, "also install on each node, using ssh and scp; a node may be given as NODE=USER@ADDRESS")
	c.Flags().BoolVar(&f.remote.restart, "restart", false, "with --ssh: restart mysqld if a changed option requires it")
	c.Flags().BoolVar(&f.remote.provision, "provision", false, "with --ssh: turn empty servers into replicas")
	c.Flags().StringVar(&f.remote.mode, "mode", "", "with --ssh: heal | observe")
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
	login   string // whom ssh asks for, user@address
}

func (a *app) setup(ctx context.Context, f setupFlags, args []string) error {
	if f.dir == "" {
		f.dir = f.cluster + authoritySuffix
	}
	if f.add && f.renew {
		return &usageError{errors.New("--add and --renew cannot be combined: run them separately")}
	}
	if !f.ssh && (f.remote.restart || f.remote.provision || f.remote.mode != "") {
		return &usageError{errors.New("--restart, --provision and --mode require --ssh; without it, pass them to `resilver install`")}
	}
	if err := cmp.Or(checkMode(f.remote.mode), checkFailover(f.failover)); err != nil {
		return err
	}
	nodes, logins, err := nodesOf(args, f.renew)
	if err != nil {
		return &usageError{err}
	}
	cluster, err := openOrMake(ctx, f, nodes)
	if err != nil {
		return err
	}
	if err := a.chooseFailover(cluster, f); err != nil {
		return err
	}
	if f.renew {
		moved, err := cluster.UpdateAddresses(ctx, nodes)
		if err != nil {
			return &usageError{err}
		}
		if moved { // every node has to know
			nodes = nil
		}
	}
	out := setupOutput{Cluster: cluster.Name, Dir: f.dir, Bundles: []bundleOutput{}}
	for _, n := range cluster.Nodes {
		if len(nodes) > 0 && !slices.ContainsFunc(nodes, func(m bundle.Node) bool { return m.Name == n.Name }) {
			continue
		}
		b, err := cluster.Bundle(ctx, n.Name)
		if err != nil {
			return err
		}
		file := n.Name + bundle.Suffix
		if err := b.Write(file); err != nil {
			return err
		}
		login := n.Address
		if l := logins[n.Name]; l != "" {
			login = l
		}
		out.Bundles = append(out.Bundles, bundleOutput{n.Name, n.Address, file, login})
	}
	if n := len(cluster.Nodes); n < 3 {
		a.complain(fmt.Errorf("the cluster has only %d of the three nodes needed to keep quorum when a node is down, and nothing is healed without quorum; "+
			"run `resilver setup --cluster %s --add NODE=ADDRESS` to add a node", n, quote.Shell(cluster.Name)))
	}
	if f.ssh {
		return a.installOver(ctx, out, f)
	}
	if a.json() {
		return a.printJSON(out)
	}
	a.saySetup(f, out)
	return nil
}

// chooseFailover asks once, when a cluster is made that is large enough.
func (a *app) chooseFailover(cluster *bundle.Cluster, f setupFlags) (err error) {
	if ask := askFailover(); f.failover == "" && ask != nil && !f.add && !f.renew && !a.json() && len(cluster.Nodes) >= 3 {
		f.failover, err = ask()
	}
	if err != nil || f.failover == "" {
		return err
	}

	// An existing cluster changes its mode only with `config set`, for all nodes at once.
	if f.failover == config.FailoverAuto && !f.add && !f.renew {
		cluster.SemiSync = config.SemiSyncAuto
	}
	return cluster.SetFailover(f.failover)
}

// nodesOf reads NODE=ADDRESS, or NODE alone where the cluster knows it, and as whom
// ssh logs in there.
func nodesOf(args []string, known bool) (nodes []bundle.Node, logins map[string]string, err error) {
	logins = map[string]string{}
	for _, arg := range args {
		name, login, given := strings.Cut(arg, "=")
		if name == "" || login == "" && !known || given && login == "" {
			return nil, nil, fmt.Errorf("%q: write each node as NODE=ADDRESS, such as db1=10.0.0.11", arg)
		}
		if user, _, named := strings.Cut(login, "@"); strings.HasPrefix(login, "-") || named && strings.ContainsAny(user, ":/") {
			return nil, nil, fmt.Errorf("%q: ssh and scp do not accept %q as a user name: use another, or set User in ~/.ssh/config", arg, user)
		}
		logins[name] = login
		nodes = append(nodes, bundle.Node{Name: name, Address: login[strings.LastIndex(login, "@")+1:]})
	}
	return nodes, logins, nil
}

// openOrMake finds the cluster that is meant, and adds the nodes that are new.
func openOrMake(ctx context.Context, f setupFlags, nodes []bundle.Node) (*bundle.Cluster, error) {
	cluster, err := bundle.Open(f.dir)
	missing := errors.Is(err, bundle.ErrNoCluster)
	switch {
	case err != nil && !missing:
		return nil, err
	case missing && (f.add || f.renew):
		return nil, &usageError{fmt.Errorf("there is no cluster in %s: specify its CA directory with --dir, or omit --add and --renew to create it", f.dir)}
	case !missing && cluster.Name != f.cluster:
		return nil, &usageError{fmt.Errorf("%s belongs to cluster %s", f.dir, cluster.Name)}
	case !missing && !f.add && !f.renew:
		return nil, &usageError{fmt.Errorf("cluster %s already exists in %s: use --add NODE=ADDRESS to add a node, or --renew to recreate all bundles", f.cluster, f.dir)}
	case !f.renew && len(nodes) == 0:
		return nil, &usageError{errors.New("list all nodes, including the primary, as NODE=ADDRESS")}
	case f.renew:
		return cluster, nil
	case missing:
		return bundle.Create(ctx, f.dir, f.cluster, nodes...)
	}
	return cluster, cluster.Add(ctx, nodes...)
}

func (a *app) saySetup(f setupFlags, out setupOutput) {
	dir, err := filepath.Abs(out.Dir)
	if err != nil {
		dir = out.Dir
	}
	var names, again []string
	for _, b := range out.Bundles {
		names = append(names, b.Node)
		if b.login == b.Address {
			again = append(again, b.Node)
		} else {
			again = append(again, b.Node+"="+b.login)
		}
	}
	switch which := strings.Join(names, ", "); {
	case f.add:
		a.printf("added %s to cluster %s\n\ninstall on each new node:\n", which, out.Cluster)
	case f.renew:
		a.printf("issued new certificates for %s\n\ninstall them:\n", which)
	default:
		a.printf("created cluster %s; its keys are in %s: keep that directory, but not on the nodes\n\ninstall on every node, in any order:\n", out.Cluster, dir)
	}
	program := programFile()
	there := quote.Shell(quote.Shell("./" + filepath.Base(program))) // a shell here reads it, and one there
	for _, b := range out.Bundles {
		a.printf("  scp %s %s %s && ssh -t %s sudo %s install %s\n", quote.Shell(program), b.File, quote.Shell(scpHost(b.login)+":"), quote.Shell(b.login), there, b.File)
	}
	a.printf("\nOr run `%s` to install over SSH. Each bundle contains its node's keys: delete it afterwards.\n", f.again(again))
}

// again is the command that makes bundles of these nodes anew, and installs them.
func (f setupFlags) again(nodes []string) string {
	words := []string{"resilver", "setup", "--cluster", f.cluster, "--renew", "--ssh"}
	if f.dir != f.cluster+authoritySuffix {
		words = append(words, "--dir", f.dir)
	}
	if f.remote.restart {
		words = append(words, "--restart")
	}
	if f.remote.provision {
		words = append(words, "--provision")
	}
	if f.remote.mode != "" {
		words = append(words, "--mode", f.remote.mode)
	}
	return quote.Shell(append(words, nodes...)...)
}
