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
		Use:     "node",
		GroupID: "setup",
		Args:    cobra.NoArgs,
		Short:   "List or remove cluster nodes, and rotate the gossip key",
		RunE:    func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(a.nodeListCommand(), a.nodeRemoveCommand(), a.nodeKeyCommand())
	return c
}

func (a *app) nodeListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Args:  cobra.NoArgs,
		Short: "List every sidecar with its release and certificate expiry",
		RunE: func(c *cobra.Command, _ []string) error {
			return callAndPrint(a, c, (*admin.Client).Nodes, nodesText)
		},
	}
}

func (a *app) nodeRemoveCommand() *cobra.Command {
	var req admin.RemoveRequest
	var caDir string
	c := &cobra.Command{
		Use:   "remove NODE...",
		Args:  cobra.MinimumNArgs(1),
		Short: "Remove a node from the cluster and revoke its certificate",
		Long:  nodeRemoveHelp,
		RunE: func(c *cobra.Command, args []string) error {
			req.Node, req.Others = args[0], args[1:]
			message := ""
			return a.requestChange(c, &message, func(client *admin.Client, ctx context.Context) error {
				status, err := client.Status(ctx)
				if err != nil {
					return err
				}
				if err := client.RemoveNode(ctx, req); err != nil {
					return err
				}

				message = removeFromNodeListAndDescribe(caDir, status.Cluster, args)
				if runsInContainer(ctx, client) {
					message = containerNodeRemovalText(status, args)
				}
				return nil
			})
		},
	}

	c.Flags().BoolVar(&req.Force, "force", false,
		"remove the node even if it is alive (for example after its key was stolen) or its name is unknown")
	c.Flags().BoolVar(&req.MajorityLost, "majority-lost", false,
		"re-form the cluster without the named nodes after a permanent loss of quorum")
	c.Flags().StringVar(&caDir, "dir", "",
		"CA directory to update, so that future bundles omit the node (default: ./CLUSTER.ca)")
	return c
}

// runsInContainer reports whether the sidecar runs in a container. It finds out by asking for the status of the cluster
// secret, a shared secret that only containers use. A sidecar outside a container rejects that request with a usage
// error.
func runsInContainer(ctx context.Context, client *admin.Client) bool {
	_, err := client.Secrets(ctx)
	return err == nil || toAdminError(err).Code != admin.CodeUsage
}

// removeFromNodeListAndDescribe deletes the removed nodes from the node list in the CA directory, so that future
// installation bundles omit them. It returns the message that `resilver node remove` prints. If the list cannot be
// updated, for example because the CA directory is on another host, the message includes the command to run on that
// host.
func removeFromNodeListAndDescribe(caDir, cluster string, nodes []string) string {
	text := nodes[0] + " is removed, and its certificate is revoked; "
	if len(nodes) > 1 {
		text = strings.Join(nodes, ", ") + " are removed, and their certificates are revoked; "
	}

	var result string
	var commands []string
	for _, node := range nodes {
		remainingText, err := removeFromNodeList(caDir, cluster, node)
		if err != nil {
			commands = append(commands, fmt.Sprintf("`resilver setup --cluster %s --remove %s`", cluster, node))
			if caDir != "" && result == "" { // the error matters only if the operator has named the directory
				result = err.Error() + ": "
			}
			continue
		}
		result = remainingText
	}

	if len(commands) > 0 {
		return text + result + "to omit removed nodes from future bundles, run on the host that has the CA directory: " +
			strings.Join(commands, ", ")
	}
	return text + result
}

func (a *app) nodeKeyCommand() *cobra.Command {
	var req admin.KeyRequest
	c := &cobra.Command{
		Use:   "key",
		Args:  cobra.NoArgs,
		Short: "Print the path of the current gossip key, or rotate the key",
		Long:  nodeKeyHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			fetchKey := func(client *admin.Client, ctx context.Context) (admin.KeyResponse, error) {
				return client.GossipKey(ctx, req)
			}
			return callAndPrint(a, c, fetchKey, func(k admin.KeyResponse) string { return k.File })
		},
	}

	c.Flags().BoolVar(&req.New, "new", false, "rotate the cluster's gossip key first, without downtime")
	return c
}

// nodesText formats a table of the sidecars, followed by a line for each removed node.
func nodesText(list admin.Nodes) string {
	rows := [][]string{{"NODE", "ADDRESS", "SIDECAR", "VOTE", "RELEASE", "CERTIFICATE EXPIRES"}}
	for _, member := range list.Nodes {
		vote := "no"
		if member.Voter {
			vote = "yes"
		}
		rows = append(rows, []string{
			member.Name, orDash(member.Address), memberStateText(member), vote, orDash(member.Release),
			stampText(member.CertificateExpiry),
		})
	}

	var b strings.Builder
	printTable(&b, rows)

	for _, removal := range list.Removed {
		if removal.Node == "" {
			continue
		}
		rejoinedNote := ""
		if slices.ContainsFunc(list.Nodes, func(m admin.Member) bool { return m.Name == removal.Node }) {
			rejoinedNote = ", and has joined again"
		}
		_, _ = fmt.Fprintf(&b, "%s was removed at %s by %s%s\n", removal.Node, stampText(removal.At), removal.By, rejoinedNote)
	}
	return strings.TrimSpace(b.String())
}

// memberStateText returns the SIDECAR column of `node list`.
func memberStateText(member admin.Member) string {
	text := "alive"
	switch {
	case !member.Alive && member.Since.IsZero():
		text = "not seen yet"
	case !member.Alive:
		text = "unreachable since " + stampText(member.Since)
	case !member.Joined:
		text = "joining"
	}

	if member.Arbiter {
		text += ", arbiter"
	}
	return text
}

// setupRemove implements `setup --remove`: it deletes one node from the node list in the CA directory, so that future
// bundles omit it. The running cluster is not changed.
func (a *app) setupRemove(flags setupFlags, args []string) error {
	if flags.add || flags.renew || flags.ssh || flags.primary != "" || len(args)+len(flags.arbiters) > 0 {
		return &usageError{errors.New("--remove takes one node and cannot be combined with --add, --renew, --ssh or other nodes")}
	}

	message, err := removeFromNodeList(flags.dir, flags.cluster, flags.remove)
	if err != nil {
		return hintIfNotExist(err, "specify the CA directory with --dir")
	}

	if a.wantsJSON() {
		return a.printJSON(struct{}{})
	}
	a.printf("%s\n", message)
	return nil
}

// removeFromNodeList deletes a node from the node list in the CA directory, so that future bundles omit it. It returns
// a message that names the remaining nodes.
func removeFromNodeList(caDir, cluster, node string) (string, error) {
	if caDir == "" {
		caDir = cluster + caDirSuffix
	}
	definition, err := bundle.Open(caDir)
	if err != nil {
		return "", err
	}
	if definition.Name != cluster {
		return "", fmt.Errorf("%s belongs to cluster %s", caDir, definition.Name)
	}

	if err := definition.Remove(node); err != nil {
		return "", err
	}

	var remaining []string
	for _, n := range definition.Nodes {
		remaining = append(remaining, n.Name)
	}
	return "future bundles include " + strings.Join(remaining, ", "), nil
}
