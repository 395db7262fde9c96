package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/watchdog/admin"
)

func (a *app) nodeCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "node", GroupID: "setup", Args: cobra.NoArgs,
		Short: "List or remove cluster nodes, and rotate the gossip key",
		RunE:  func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(a.nodeListCommand(), a.nodeRemoveCommand(), a.nodeKeyCommand())
	return c
}

func (a *app) nodeListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Args: cobra.NoArgs,
		Short: "List every sidecar with its release and certificate expiry",
		RunE: func(c *cobra.Command, _ []string) error {
			return callAndPrint(a, c, (*admin.Client).Nodes, nodesText)
		},
	}
}

func (a *app) nodeRemoveCommand() *cobra.Command {
	var req admin.RemoveRequest
	var dir string
	c := &cobra.Command{
		Use: "remove NODE...", Args: cobra.MinimumNArgs(1),
		Short: "Remove a node from the cluster and revoke its certificate",
		Long:  nodeRemoveHelp,
		RunE: func(c *cobra.Command, args []string) error {
			req.Node, req.Others = args[0], args[1:]
			done := ""
			return a.requestChange(c, &done, func(daemon *admin.Client, ctx context.Context) error {
				status, err := daemon.Status(ctx)
				if err == nil {
					err = daemon.RemoveNode(ctx, req)
				}
				if err == nil {
					done = removeFromBundlesAndDescribe(dir, status.Cluster, args)
					if _, no := daemon.Secrets(ctx); no == nil || toAdminError(no).Code != admin.CodeUsage { // in containers
						done = removedContainersText(status, args)
					}
				}
				return err
			})
		},
	}
	c.Flags().BoolVar(&req.Force, "force", false, "remove the node even if it is alive (for example after its key was stolen) or its name is unknown")
	c.Flags().BoolVar(&req.MajorityLost, "majority-lost", false, "re-form the cluster without the named nodes after a permanent loss of quorum")
	c.Flags().StringVar(&dir, "dir", "", "CA directory to update, so that future bundles omit the node (default: ./CLUSTER.ca)")
	return c
}

// removeFromBundlesAndDescribe also takes the nodes off the authority's list, where that is at hand.
func removeFromBundlesAndDescribe(dir, cluster string, nodes []string) string {
	text := nodes[0] + " is removed, and its certificate is revoked; "
	if len(nodes) > 1 {
		text = strings.Join(nodes, ", ") + " are removed, and their certificates are revoked; "
	}
	said, cures := "", []string{}
	for _, node := range nodes {
		left, err := removeFromBundles(dir, cluster, node)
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
		return text + said + "to omit removed nodes from future bundles, run on the host that has the CA directory: " + strings.Join(cures, ", ")
	}
	return text + said
}

func (a *app) nodeKeyCommand() *cobra.Command {
	var req admin.KeyRequest
	c := &cobra.Command{
		Use: "key", Args: cobra.NoArgs,
		Short: "Print the path of the current gossip key, or rotate the key",
		Long:  nodeKeyHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			return callAndPrint(a, c, func(daemon *admin.Client, ctx context.Context) (admin.KeyResponse, error) {
				return daemon.GossipKey(ctx, req)
			},
				func(k admin.KeyResponse) string { return k.File })
		},
	}
	c.Flags().BoolVar(&req.New, "new", false, "rotate the cluster's gossip key first, without downtime")
	return c
}

// nodesText is a table of the sidecars, and a line for each that was removed.
func nodesText(n admin.Nodes) string {
	rows := [][]string{{"NODE", "ADDRESS", "SIDECAR", "VOTE", "RELEASE", "CERTIFICATE EXPIRES"}}
	for _, m := range n.Nodes {
		is, vote := "alive", "no"
		switch {
		case !m.Alive && m.Since.IsZero():
			is = "not seen yet"
		case !m.Alive:
			is = "unreachable since " + stampText(m.Since)
		case !m.Joined:
			is = "joining"
		}
		if m.Voter {
			vote = "yes"
		}
		if m.Arbiter {
			is += ", arbiter"
		}
		rows = append(rows, []string{m.Name, orDash(m.Address), is, vote, orDash(m.Release), stampText(m.CertificateExpiry)})
	}
	var b strings.Builder
	printTable(&b, rows)
	for _, r := range n.Removed {
		back := ""
		if slices.ContainsFunc(n.Nodes, func(m admin.Member) bool { return m.Name == r.Node }) {
			back = ", and has joined again"
		}
		if r.Node != "" {
			_, _ = fmt.Fprintf(&b, "%s was removed at %s by %s%s\n", r.Node, stampText(r.At), r.By, back)
		}
	}
	return strings.TrimSpace(b.String())
}

// setupRemove is setup --remove.
func (a *app) setupRemove(f setupFlags, args []string) error {
	if f.add || f.renew || f.ssh || f.primary != "" || len(args)+len(f.arbiters) > 0 {
		return &usageError{errors.New("--remove takes one node and cannot be combined with --add, --renew, --ssh or other nodes")}
	}
	said, err := removeFromBundles(f.dir, f.cluster, f.remove)
	if err != nil {
		return hintIfNotExist(err, "specify the CA directory with --dir")
	}
	if a.wantsJSON() {
		return a.printJSON(struct{}{})
	}
	a.printf("%s\n", said)
	return nil
}

// removeFromBundles takes the node off the authority's list.
func removeFromBundles(dir, cluster, node string) (string, error) {
	if dir == "" {
		dir = cluster + caDirSuffix
	}
	made, err := bundle.Open(dir)
	if err != nil {
		return "", err
	}
	if made.Name != cluster {
		return "", fmt.Errorf("%s belongs to cluster %s", dir, made.Name)
	}
	if err := made.Remove(node); err != nil {
		return "", err
	}
	var left []string
	for _, n := range made.Nodes {
		left = append(left, n.Name)
	}
	return "future bundles include " + strings.Join(left, ", "), nil
}
