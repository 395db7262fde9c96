package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func (a *app) acceptCommand() *cobra.Command {
	var req admin.AcceptRequest
	c := &cobra.Command{
		Use:     "accept NODE",
		GroupID: "operations",
		Args:    cobra.ExactArgs(1),
		Short:   "Declare NODE the primary and the source of truth, even if other nodes have transactions it lacks",
		Long:    acceptHelp,
		RunE: func(c *cobra.Command, args []string) error {
			req.Node = args[0]
			accept := func(client *admin.Client, ctx context.Context) (admin.AcceptResponse, error) {
				return client.Accept(ctx, req)
			}

			return callAndPrint(a, c, accept, func(response admin.AcceptResponse) string { return acceptText(req, response) })
		},
	}

	c.Flags().BoolVar(&req.RoleOnly, "role-only", false,
		"only record NODE as the primary, without declaring its data authoritative")
	return c
}

// acceptText returns the output of `resilver accept`: the decision, and the transactions that it discards on each node.
func acceptText(req admin.AcceptRequest, response admin.AcceptResponse) string {
	if req.RoleOnly {
		return quote.Line(req.Node + " is now recorded as the primary for the sidecars and load balancers")
	}

	lines := []string{quote.Line("the data of " + req.Node + " is now authoritative: nodes whose data differs are rebuilt one at a time, if policy.mode is heal")}
	for _, divergence := range response.Discarded {
		lines = append(lines, quote.Line(divergenceText(divergence, req.Node)))
	}

	switch {
	case len(response.Discarded) > 0:
		lines = append(lines, "a node with discarded transactions cannot be promoted; after its rebuild they remain in its old datadir")
	case response.Compared:
		lines = append(lines, "the GTIDs of the other nodes show no transaction to discard")
	}
	return strings.Join(lines, "\n")
}

// divergenceText describes the transactions that `resilver accept` discards on one node.
func divergenceText(divergence model.Divergence, primary string) string {
	switch {
	case divergence.UnknownReason != "":
		return fmt.Sprintf("%s could not be compared (%s); its sidecar will discard what it has replicated so far, or written as a primary, and %s lacks",
			divergence.Node, divergence.UnknownReason, primary)
	case divergence.GTIDs == "":
		return fmt.Sprintf("discarded on %s: its GTID history, which has diverged from that of %s; the transactions cannot be counted",
			divergence.Node, primary)
	}
	return fmt.Sprintf("discarded on %s: %s (GTID %s)", divergence.Node, state.TransactionCount(divergence.Transactions), divergence.GTIDs)
}
