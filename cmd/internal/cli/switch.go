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
	var order model.SwitchoverRequest
	c := &cobra.Command{
		Use: "switch [NODE]", GroupID: "act", Args: cobra.MaximumNArgs(1),
		Aliases:    []string{"switchover"},
		SuggestFor: []string{"failover", "promote"},
		Short:      "Switchover: promote NODE, or the best replica, to primary",
		Long:       switchHelp,
		Example:    "  resilver switch --plan\n  resilver switch db2",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				order.To = args[0]
			}
			return a.withClient(c, planTimeout, func(daemon *admin.Client, ctx context.Context) error {
				s, err := daemon.Switchover(ctx, order)
				if no, is := errors.AsType[*admin.Error](err); is && len(no.Guards) > 0 && no.Code == admin.CodeRefused && !a.wantsJSON() {
					printFailedGuards(a.Stdout, no.Guards)
				}
				switch {
				case err != nil:
					return err
				case a.wantsJSON():
					return a.printJSON(s)
				}
				a.printSwitchover(s, order.DryRun)
				return nil
			})
		},
	}
	c.Flags().BoolVar(&order.DryRun, "plan", false, "show the steps and safety checks without changing anything")
	c.Flags().BoolVar(&order.AllowDataLoss, "lose", false, "fail over from a dead primary, or with --force, even if acknowledged writes may be lost")
	c.Flags().BoolVar(&order.Force, "force", false, "end the primary's sessions, or kill its mysqld, if it cannot be demoted otherwise")
	c.Flags().StringSliceVar(&order.Override, "override", nil, "safety checks to ignore if they fail: "+strings.Join(role.OverridableGuards(), ", "))
	return c
}

func (a *app) printSwitchover(s model.SwitchoverResult, plan bool) {
	switch {
	case s.From != "" && s.From == s.To:
		a.printf("%s is already the primary\n", s.To)
		return
	case !plan && s.WriteDowntimeSeconds != nil:
		a.printf("%s is now the primary, replacing %s; write downtime %.2f s\n", s.To, s.From, *s.WriteDowntimeSeconds)
		if f := s.Failover; f != nil {
			a.printf("%s; %s\n", f.CauseMessage(s.From), f.DataLossMessage(s.From))
		}
	case len(model.Failing(s.Guards)) > 0:
		a.printf("the switchover would be refused: %s\n", failedGuardsText(s.Guards))
	default:
		a.printf("%s would become the primary, replacing %s:\n", s.To, s.From)
		for i, step := range s.Steps {
			a.printf("  %d. %s\n", i+1, step)
		}
	}
	for _, c := range s.Ineligible {
		a.printf("%s was not chosen: %s\n", c.Name, strings.Join(c.Reasons, "; "))
	}
	for _, left := range s.Pending {
		a.printf("%s\n", left)
	}
	for _, warning := range s.Warnings {
		a.printf("WARNING: %s\n", warning)
	}
	if plan {
		a.printf("\n")
		printGuards(a.Stdout, s.Guards)
	}
}

func (a *app) openCommand() *cobra.Command {
	var req admin.SetWritableRequest
	c := &cobra.Command{
		Use: "open", GroupID: "act", Args: cobra.NoArgs,
		Short: "Make this node writable, if it is the primary",
		Long:  openHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			done := "this node is the primary and is writable"
			err := a.requestChange(c, &done, func(daemon *admin.Client, ctx context.Context) error { return daemon.SetWritable(ctx, req) })
			if err == nil && req.NoMajority && !a.wantsJSON() {
				a.printf("WARNING: while there is no quorum, resilver cannot rule out a second primary (split brain), and does not fence this one\n")
			}
			return err
		},
	}
	c.Flags().BoolVar(&req.NoMajority, "no-majority", false, "proceed without quorum (risks split brain)")
	return c
}
