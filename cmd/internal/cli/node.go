package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/clustersecret"
	"resilver/watchdog/admin"
)

func (a *app) nodeCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "node", GroupID: "setup", Args: cobra.NoArgs,
		Short: "list the sidecars of the cluster, and take out one that is gone",
		RunE:  func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(a.nodeListCommand(), a.nodeRemoveCommand(), a.nodeKeyCommand())
	return c
}

func (a *app) nodeListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Args: cobra.NoArgs,
		Short: "show every sidecar, its release, and until when its certificate is good",
		RunE: func(c *cobra.Command, _ []string) error {
			return told(a, c, (*admin.Client).Nodes, nodesText)
		},
	}
}

func (a *app) nodeRemoveCommand() *cobra.Command {
	var req admin.RemoveRequest
	var dir string
	c := &cobra.Command{
		Use: "remove NODE...", Args: cobra.MinimumNArgs(1),
		Short: "take a node that is gone out of the cluster, and shut out its key",
		Long: "Takes a node out of raft, gossip and status, on any other node of the cluster. What was certified for it\n" +
			"before opens nothing any more, and the gossip key changes. Its data are not touched.\n" +
			"In containers it is out only once the secret is changed, too: `resilver secret --help`.\n\n" +
			"Without a majority of the sidecars nothing can be removed. Where it is lost for good, name all that are lost, on\n" +
			"one node that is left, with --majority-lost: the others that are left follow it.",
		RunE: func(c *cobra.Command, args []string) error {
			req.Node, req.Others = args[0], args[1:]
			done := ""
			return a.change(c, &done, func(daemon *admin.Client, ctx context.Context) error {
				status, err := daemon.Status(ctx)
				if err == nil {
					err = daemon.RemoveNode(ctx, req)
				}
				if err == nil {
					done = removedText(dir, status.Cluster, args)
					if _, no := daemon.Secrets(ctx); no == nil || failureOf(no).Code != admin.CodeUsage { // in containers
						done = "removed: " + strings.Join(args, ", ") + ". NOT shut out yet: whoever has the cluster's secret makes new certificates, and joins again. To end that, " + clustersecret.Change
					}
				}
				return err
			})
		},
	}
	c.Flags().BoolVar(&req.Force, "force", false, "though it is alive, as where its key was stolen, or not known by name")
	c.Flags().BoolVar(&req.MajorityLost, "majority-lost", false, "the named nodes are lost for good, and with them a majority: go on without them")
	c.Flags().StringVar(&dir, "dir", "", "directory of the authority, whose later bundles leave the node out; without it CLUSTER.ca here")
	return c
}

// removedText also takes the nodes off the authority's list, where that is at hand.
func removedText(dir, cluster string, nodes []string) string {
	text := nodes[0] + " is removed, and its certificate opens nothing any more; "
	if len(nodes) > 1 {
		text = strings.Join(nodes, ", ") + " are removed, and their certificates open nothing any more; "
	}
	said, cures := "", []string{}
	for _, node := range nodes {
		left, err := bundlesWithout(dir, cluster, node)
		if err != nil {
			cures = append(cures, fmt.Sprintf("`resilver setup --cluster %s --remove %s`", cluster, node))
			if dir != "" && said == "" {
				said = err.Error() + ": "
			}
			continue
		}
		said = left
	}
	if len(cures) > 0 {
		return text + said + "to make no more bundles for what was removed, run where the authority's directory is: " + strings.Join(cures, ", ")
	}
	return text + said
}

func (a *app) nodeKeyCommand() *cobra.Command {
	var req admin.KeyRequest
	c := &cobra.Command{
		Use: "key", Args: cobra.NoArgs,
		Short: "say which file has the gossip key that is in force",
		Long: "Sidecars learn of a new gossip key from each other. Only one of an earlier release that is started after a\n" +
			"change needs this file as its cluster.gossip_key_file.",
		RunE: func(c *cobra.Command, _ []string) error {
			return told(a, c, func(daemon *admin.Client, ctx context.Context) (admin.KeyAnswer, error) {
				return daemon.GossipKey(ctx, req)
			},
				func(k admin.KeyAnswer) string { return k.File })
		},
	}
	c.Flags().BoolVar(&req.New, "new", false, "have the cluster change to another one first, without a pause")
	return c
}

// nodesText is a table of the sidecars, and a line for each that was removed.
func nodesText(n admin.Nodes) string {
	rows := [][]string{{"NODE", "ADDRESS", "SIDECAR", "VOTE", "RELEASE", "CERTIFICATE ENDS"}}
	for _, m := range n.Nodes {
		is, vote := "alive", "no"
		switch {
		case !m.Alive && m.Since.IsZero():
			is = "not heard yet"
		case !m.Alive:
			is = "gone since " + stampText(m.Since)
		case !m.Joined:
			is = "joining"
		}
		if m.Votes {
			vote = "yes"
		}
		rows = append(rows, []string{m.Name, orDash(m.Address), is, vote, orDash(m.Release), stampText(m.CertificateEnds)})
	}
	var b strings.Builder
	table(&b, rows)
	for _, r := range n.Removed {
		back := ""
		if slices.ContainsFunc(n.Nodes, func(m admin.Member) bool { return m.Name == r.Node }) {
			back = ", and is back"
		}
		if r.Node != "" {
			_, _ = fmt.Fprintf(&b, "%s was removed at %s by %s%s\n", r.Node, stampText(r.At), r.By, back)
		}
	}
	return strings.TrimSpace(b.String())
}

// setupWithout is setup --remove.
func (a *app) setupWithout(f setupFlags, args []string) error {
	if f.add || f.renew || f.ssh || len(args) > 0 {
		return &usageError{errors.New("--remove takes one node, and nothing beside it")}
	}
	said, err := bundlesWithout(f.dir, f.cluster, f.remove)
	if err != nil {
		return absent(err, "--dir names the directory of the authority")
	}
	if a.json() {
		return a.printJSON(struct{}{})
	}
	a.printf("%s\n", said)
	return nil
}

// bundlesWithout takes the node off the authority's list.
func bundlesWithout(dir, cluster, node string) (string, error) {
	if dir == "" {
		dir = cluster + authoritySuffix
	}
	made, err := bundle.Open(dir)
	if err != nil {
		return "", err
	}
	if made.Name != cluster {
		return "", fmt.Errorf("%s is of cluster %s", dir, made.Name)
	}
	if err := made.Remove(node); err != nil {
		return "", err
	}
	var left []string
	for _, n := range made.Nodes {
		left = append(left, n.Name)
	}
	return "later bundles have " + strings.Join(left, ", "), nil
}
