package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/clustersecret"
	"resilver/cmd/internal/container"
	"resilver/watchdog/admin"
	"resilver/watchdog/sys/retry"
)

// secretRotationTimeout is how long `secret end` waits for the new passwords and gossip key. The rotation takes about a
// minute.
const secretRotationTimeout = 3 * time.Minute

func (a *app) secretCommand() *cobra.Command {
	c := &cobra.Command{
		Use:     "secret",
		GroupID: "setup",
		Args:    cobra.NoArgs,
		Short:   "Show or rotate the cluster secret (containers only)",
		Long:    "Show the fingerprints of the secrets that each node accepts and uses.\n\nTo rotate the secret, " + clustersecret.RotationHint + ".",
		RunE: func(c *cobra.Command, _ []string) error {
			return callAndPrint(a, c, (*admin.Client).Secrets, secretsText)
		},
	}
	c.AddCommand(a.secretArbiterCommand(), a.secretEndCommand())
	return c
}

const secretArbiterHelp = `Print a credential for the arbiter whose host name is NAME. Run this in a data
node's container; the cluster does not have to be running. Write the output to
the arbiter's RESILVER_SECRET_FILE.

The credential contains a certificate, its key and the gossip key. It gives no
access to data or database passwords. Issue a new one after you add a new cluster
secret, and before you add a removed arbiter again.`

func (a *app) secretArbiterCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "arbiter NAME",
		Args:  cobra.ExactArgs(1),
		Short: "Print the credential that an arbiter's container gets instead of the cluster secret",
		Long:  secretArbiterHelp,
		RunE: func(_ *cobra.Command, args []string) error {
			credential, err := container.ArbiterCredential(a.Environ, args[0])
			if err != nil {
				return &usageError{err}
			}
			if a.wantsJSON() {
				return a.printJSON(map[string]string{"credential": credential})
			}

			a.printf("%s\n", credential)
			return nil
		},
	}
}

func (a *app) secretEndCommand() *cobra.Command {
	var req admin.RevokeSecretsRequest
	c := &cobra.Command{
		Use:   "end",
		Args:  cobra.NoArgs,
		Short: "Revoke the old secret on all nodes, with the gossip key and passwords derived from it",
		Long:  secretEndHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			return a.withClient(c, secretRotationTimeout+requestTimeout, func(client *admin.Client, ctx context.Context) error {
				return a.revokeOldSecret(ctx, client, req)
			})
		},
	}

	c.Flags().BoolVar(&req.Force, "force", false,
		"proceed even if a running node lacks the new secret, the primary or an arbiter is unreachable, there is no quorum, or a rebuild is in progress")
	return c
}

// revokeOldSecret runs `resilver secret end`, which revokes the old cluster secret. The nodes of a cluster in
// containers derive their passwords and gossip key from that secret. revokeOldSecret waits until they have replaced
// those, and then lists the nodes that have missed the change.
func (a *app) revokeOldSecret(ctx context.Context, client *admin.Client, req admin.RevokeSecretsRequest) error {
	secrets, err := client.RevokeOldSecrets(ctx, req)
	if err != nil {
		return err
	}
	if !a.wantsJSON() {
		a.printf("the old secret is revoked; rotating the passwords and the gossip key, which takes about a minute\n")
	}

	newFingerprint := secrets.Nodes[0].Valid[0]
	err = retry.Until(ctx, secretRotationTimeout, time.Second, func() (done bool, err error) {
		if secrets, err = client.Secrets(ctx); err != nil {
			return false, err
		}
		err = checkRotationComplete(secrets, newFingerprint)
		return err == nil, err
	})
	if err != nil {
		return fmt.Errorf("the rotation is incomplete and continues in the background; check it with `resilver secret`: %w", err)
	}
	if a.wantsJSON() {
		return a.printJSON(secrets)
	}

	a.printf("done: keep only the new secret; you can remove its `new:` prefix\n")
	for _, node := range secrets.Nodes {
		if node.Active != "" {
			continue
		}
		if node.Arbiter {
			a.printf("the arbiter %s missed the rotation and cannot vote without a credential for the new secret\n", node.Name)
			printFix(a.Stdout, clustersecret.CredentialHint(node.Name))
		} else {
			a.printf("%s missed the rotation and needs the new secret to join again\n", node.Name)
		}
	}
	return nil
}

// containerNodeRemovalText returns the message of `resilver node remove` for a cluster that runs in containers. The
// message says whether the removed nodes can join again. An arbiter cannot. A data node can, because it has the cluster
// secret, from which it can issue itself a new certificate.
func containerNodeRemovalText(statusBeforeRemoval admin.Status, nodes []string) string {
	isRemovedArbiter := func(a admin.ArbiterStatus) bool { return a.Name == nodes[0] }
	if len(nodes) == 1 && slices.ContainsFunc(statusBeforeRemoval.Arbiters, isRemovedArbiter) {
		return "the arbiter " + nodes[0] + " is removed, and its credential is revoked. To add it again, " + clustersecret.CredentialHint(nodes[0])
	}
	return "removed: " + strings.Join(nodes, ", ") + ". Access is NOT revoked yet: anyone who has the cluster secret can issue new certificates and join again. To prevent that, " + clustersecret.RotationHint
}

// checkRotationComplete returns nil if all nodes have finished changing to the new cluster secret, which newFingerprint
// identifies. Otherwise the error names the first unfinished node. Such a node still accepts an older secret, or still
// has to replace a password or key that was derived from an older secret.
func checkRotationComplete(secrets admin.Secrets, newFingerprint string) error {
	for _, node := range secrets.Nodes {
		switch {
		case slices.Index(node.Valid, newFingerprint) > 0: // Valid lists the oldest secret first
			return fmt.Errorf("%s still accepts the old secret", node.Name)
		case len(node.Pending) > 0:
			return fmt.Errorf("%s: %s", node.Name, strings.Join(node.Pending, "; "))
		}
	}
	return nil
}

// secretsText formats the output of `resilver secret`. A table shows the fingerprints of the cluster secrets that each
// node uses and accepts. Any problems with the secrets follow, with their fixes.
func secretsText(secrets admin.Secrets) string {
	rows := [][]string{{"NODE", "USES", "ACCEPTS", "NOTE"}}
	for _, node := range secrets.Nodes {
		note := strings.Join(node.Pending, "; ")
		switch {
		case !node.Reachable:
			note = "away"
		case node.Active == "":
			note = "has a different secret"
		}
		rows = append(rows, []string{node.Name, orDash(node.Active), orDash(strings.Join(node.Valid, " ")), note})
	}

	var b strings.Builder
	printTable(&b, rows)
	printSecretFindings(&b, secrets.Findings)
	return strings.TrimSpace(b.String())
}

// printSecretFindings prints each problem with the cluster secret, followed by its fix. The nodes of a cluster in
// containers derive their keys and passwords from that secret.
func printSecretFindings(w io.Writer, findings []admin.Finding) {
	for _, f := range findings {
		safeFprintf(w, "secret: %s\n", f.Text)
		printFix(w, f.Hint)
	}
}
