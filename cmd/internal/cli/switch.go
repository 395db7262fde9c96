package cli

import (
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"resilver/healing/topology/role"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func (a *app) switchCommand() *cobra.Command {
	var req model.SwitchoverRequest
	c := &cobra.Command{
		Use:        "switch [NODE]",
		GroupID:    "operations",
		Args:       cobra.MaximumNArgs(1),
		Aliases:    []string{"switchover"},
		SuggestFor: []string{"failover", "promote"},
		Short:      "Switchover: promote NODE, or the best replica, to primary",
		Long:       switchHelp,
		Example:    "  resilver switch --plan\n  resilver switch db2",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				req.To = args[0]
			}
			return a.withClient(c, planTimeout, func(client *admin.Client, ctx context.Context) error {
				return a.switchOver(ctx, client, req)
			})
		},
	}

	c.Flags().BoolVar(&req.DryRun, "plan", false, "show the steps and safety checks without changing anything")
	c.Flags().BoolVar(&req.AllowDataLoss, "lose", false,
		"fail over from a dead primary, or with --force, even if acknowledged writes may be lost")
	c.Flags().BoolVar(&req.Force, "force", false,
		"end the primary's sessions, or kill its mysqld, if it cannot be demoted otherwise")
	c.Flags().StringSliceVar(&req.Override, "override", nil,
		"safety checks to ignore if they fail: "+strings.Join(role.OverridableGuards(), ", "))
	return c
}

// switchOver requests a switchover, and prints the result or the safety checks that have refused it.
func (a *app) switchOver(ctx context.Context, client *admin.Client, req model.SwitchoverRequest) error {
	result, err := client.Switchover(ctx, req)
	if err != nil {
		failure, isAdminError := errors.AsType[*admin.Error](err)
		if isAdminError && failure.Code == admin.CodeRefused && !a.wantsJSON() {
			printFailedGuards(a.Stdout, failure.Guards)
		}
		return err
	}

	if a.wantsJSON() {
		return a.printJSON(result)
	}
	a.printSwitchover(result, req.DryRun)
	return nil
}

// printSwitchover prints the result of a switchover. With planOnly, it prints the steps that a switchover would take,
// or that it would be refused, and the safety checks.
func (a *app) printSwitchover(result model.SwitchoverResult, planOnly bool) {
	switch {
	case result.From != "" && result.From == result.To:
		a.printf("%s is already the primary\n", result.To)
		return
	case !planOnly && result.WriteDowntimeSeconds != nil:
		a.printf("%s is now the primary, replacing %s; write downtime %.2f s\n",
			result.To, result.From, *result.WriteDowntimeSeconds)
		if failover := result.Failover; failover != nil {
			a.printf("%s; %s\n", failover.CauseMessage(result.From), failover.DataLossMessage(result.From))
		}
	case len(model.Failing(result.Guards)) > 0:
		a.printf("the switchover would be refused: %s\n", failedGuardsText(result.Guards))
	default:
		a.printf("%s would become the primary, replacing %s:\n", result.To, result.From)
		for i, step := range result.Steps {
			a.printf("  %d. %s\n", i+1, step)
		}
	}

	for _, candidate := range result.Ineligible {
		a.printf("%s was not chosen: %s\n", candidate.Name, strings.Join(candidate.Reasons, "; "))
	}
	for _, pending := range result.Pending {
		a.printf("%s\n", pending)
	}
	for _, warning := range result.Warnings {
		a.printf("WARNING: %s\n", warning)
	}

	if planOnly {
		a.printf("\n")
		printGuards(a.Stdout, result.Guards)
	}
}

// openCommand returns the command `resilver open`, which makes the primary writable.
func (a *app) openCommand() *cobra.Command {
	var req admin.SetWritableRequest
	c := &cobra.Command{
		Use:     "open",
		GroupID: "operations",
		Args:    cobra.NoArgs,
		Short:   "Make this node writable, if it is the primary",
		Long:    openHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			message := "this node is the primary and is writable"
			err := a.requestChange(c, &message, func(client *admin.Client, ctx context.Context) error {
				return client.SetWritable(ctx, req)
			})
			if err == nil && req.NoMajority && !a.wantsJSON() {
				a.printf("WARNING: while there is no quorum, resilver cannot rule out a second primary (split brain), and does not fence this one\n")
			}
			return err
		},
	}

	c.Flags().BoolVar(&req.NoMajority, "no-majority", false, "proceed without quorum (risks split brain)")
	return c
}
