package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/install"
	"resilver/config/quote"
	"resilver/gossip/peer"
)

// This file is the part of setup that deals with nodes that were installed from another CA.

// readRemoteConfigFile reads the named file in a node's configuration directory over SSH. It returns "" if the file
// does not exist.
func readRemoteConfigFile(ctx context.Context, login, name string) (string, error) {
	path := quote.Shell(bundle.ConfigDir + name)
	script := "test ! -e " + path + " || cat " + path
	return remoteCall{timeout: remoteTimeout}.run(ctx, "ssh", login, asRoot("sh -c "+quote.Shell(script)))
}

// recoverCluster recreates a lost CA directory, with a new CA and with the settings and secrets of one data node.
func recoverCluster(ctx context.Context, flags setupFlags, given nodeArguments) (*bundle.Cluster, error) {
	dataNodes := bundle.DataNodes(given.nodes)
	if len(dataNodes) == 0 {
		return nil, &usageError{errors.New("list all nodes, including the primary, as NODE=ADDRESS")}
	}
	existing, err := bundle.Open(flags.dir)
	if err == nil && existing.Name != flags.cluster {
		return nil, &usageError{fmt.Errorf("%s belongs to cluster %s", flags.dir, existing.Name)}
	}

	cluster := &bundle.Cluster{Dir: flags.dir, Name: flags.cluster, Nodes: given.nodes}
	if err := cmp.Or(refuseExistingCA(cluster, flags), cluster.Validate(ctx)); err != nil {
		return nil, &usageError{err}
	}

	if flags.ssh {
		if err := refuseArbitersListedAsDataNodes(ctx, given); err != nil {
			return nil, &usageError{err}
		}
	}

	source := flags.from
	read := localFileReader(flags.from)
	if flags.from == "" {
		source = dataNodes[0].Name
		read = func(name string) (string, error) { return readRemoteConfigFile(ctx, given.logins[source], name) }
	}

	files := map[string]string{}
	names := []string{
		bundle.ConfigFile, bundle.GossipKeyFile, bundle.PasswordFile, bundle.ReplicationFile, bundle.WebhookFile,
		bundle.BackupFile,
	}
	for _, name := range names {
		text, err := read(name)
		if err != nil {
			return nil, fmt.Errorf("read %s from %s: %w", name, source, err)
		}
		files[name] = text
	}

	if files[bundle.ConfigFile] == "" {
		return nil, fmt.Errorf("%s has no %s: --replace-ca needs the files of an installed data node",
			source, bundle.ConfigFile)
	}
	if err := install.RecoverCluster(cluster, files[bundle.ConfigFile]); err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	if err := install.RecoverWebhook(cluster, files); err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	backup, err := bundle.ParseBackup(files[bundle.BackupFile])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	cluster.SetBackup(backup)
	if err := cluster.Recreate(ctx, files); err != nil {
		return nil, fmt.Errorf("recreate %s from %s: %w", flags.dir, source, err)
	}
	return cluster, nil
}

// refuseExistingCA returns an error if the CA directory already holds a cluster or a CA key, which the nodes may be
// using. --replace-ca would keep that CA and overwrite the other files. There are two exceptions: the directory is from
// an interrupted CA replacement, or it is a draft, from which no node was ever installed.
func refuseExistingCA(cluster *bundle.Cluster, flags setupFlags) error {
	existing, err := bundle.Open(flags.dir)
	draft := err == nil && existing.Draft
	_, keyErr := os.Lstat(filepath.Join(flags.dir, peer.CAKeyFile))
	unused := errors.Is(err, bundle.ErrNoCluster) && errors.Is(keyErr, fs.ErrNotExist)
	if unused || draft || cluster.IsPending(bundle.CAReplacement) {
		return nil
	}

	dir := filepath.Clean(flags.dir)
	return fmt.Errorf("%s already exists, and --replace-ca does not overwrite it. Fix: to replace its CA, run `%s`, then retry. "+
		"To create bundles from its CA instead, run `%s --renew`", dir, quote.Shell("mv", dir, dir+".old"), quote.Shell(flags.commandWords()...))
}

// refuseArbitersListedAsDataNodes returns an error if the command line lists a node as a data node, but the node is
// installed as an arbiter. That arbiter would get a bundle with the database passwords. The check reads each node's
// configuration over SSH.
func refuseArbitersListedAsDataNodes(ctx context.Context, given nodeArguments) error {
	for _, n := range bundle.DataNodes(given.nodes) {
		login := given.logins[n.Name]
		configuration, _ := readRemoteConfigFile(ctx, login, bundle.ConfigFile) // the following steps report an unreachable node
		if install.ConfiguresArbiter(configuration) {
			return fmt.Errorf("%s is an arbiter. Fix: list it as `--arbiter %s`", n.Name, quote.Shell(n.Name+"="+login))
		}
	}
	return nil
}

// localFileReader returns a function that reads the named file in dir, a local copy of a node's configuration
// directory. The function returns "" if the file does not exist.
func localFileReader(dir string) func(name string) (string, error) {
	return func(name string) (string, error) {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			return "", nil
		}
		return string(text), err
	}
}

// replaceCA runs `setup --replace-ca`, which gives a running cluster a new CA after its CA directory was lost. It
// recreates the directory. With --ssh, it then moves every node to the new CA. Otherwise it writes the bundles and
// prints the commands to run. If it is run again after an interruption, it keeps the new CA and repeats every step.
func (a *app) replaceCA(ctx context.Context, flags setupFlags, given nodeArguments) error {
	cluster, err := recoverCluster(ctx, flags, given)
	if err != nil {
		return err
	}

	out := setupOutput{Cluster: cluster.Name, Dir: flags.dir, Bundles: []bundleOutput{}}
	var nodes []bundleOutput
	for _, n := range cluster.Nodes {
		nodes = append(nodes, newBundleOutput(n, given.logins[n.Name]))
	}

	if flags.ssh {
		err = a.replaceCAOverSSH(ctx, cluster, nodes)
	} else {
		out.Bundles = nodes
		err = writeBundles(ctx, cluster, nodes)
	}
	if err != nil {
		return err
	}
	if err := cluster.Finish(bundle.CAReplacement); err != nil {
		return err
	}

	if a.wantsJSON() {
		return a.printJSON(out)
	}
	if !flags.ssh {
		a.printf("copy each bundle to its node, then run each of these on every node before you run the next:\n")
		for _, step := range install.CASteps() {
			a.printf("  sudo resilver install NODE.bundle --replace-ca %s\n", step)
		}
	}
	a.printf("\nthe new CA of cluster %s is in %s: keep that directory, but not on the nodes\n",
		cluster.Name, flags.dir)
	return nil
}

// replaceCAOverSSH moves the nodes to the cluster's new certificate authority (CA). It first checks all nodes with a
// dry run. It then runs three steps, each on all nodes before the next begins. In the step "trust", a node adds the new
// CA to those that it trusts. In "issue", it starts to use its new certificate. In "retire", it stops trusting the old
// CA.
func (a *app) replaceCAOverSSH(ctx context.Context, cluster *bundle.Cluster, nodes []bundleOutput) error {
	targets, err := newTargets(ctx, cluster, nodes)
	if err != nil {
		return err
	}

	var problems []error
	for _, t := range targets {
		if _, err := t.runInstall(ctx, "--dry-run --replace-ca "+string(install.CATrust)); err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", t.Name, err))
		}
	}
	if len(problems) > 0 {
		return errors.Join(append(problems, errNoNodeChanged)...)
	}

	for _, step := range install.CASteps() {
		for _, t := range targets {
			safeFprintf(a.progressWriter(), "replacing the CA on %s: %s\n", t.Name, step)
			if _, err := t.runInstall(ctx, "--replace-ca "+string(step)); err != nil {
				return fmt.Errorf("%s: %w; the nodes can still connect to each other: run the same command again to resume", t.Name, err)
			}
		}
	}
	return nil
}
