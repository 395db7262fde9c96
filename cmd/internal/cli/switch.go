package cli

import (
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"resilver/healing/role"
	"resilver/watchdog"
	"resilver/watchdog/admin"
)

func (a *app) switchCommand() *cobra.Command {
	var order watchdog.SwitchOrder
	c := &cobra.Command{
		Use: "switch [NODE]", GroupID: "act", Args: cobra.MaximumNArgs(1),
		Short: "make NODE the primary, or the replica that fits best",
		Long: `The primary is closed, NODE catches up and is opened, and the others follow it.
Semi-sync and events move with the role. Clients lose their connections once,
and no acknowledged write.

It can be run on any node. Whatever fails before the sidecars have recorded NODE
opens the old primary again; after that the switch goes on by itself.

With policy.failover: auto it also replaces a dead primary whose failover waits;
without semi-sync what that had not sent is missing then.`,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				order.To = args[0]
			}
			return a.ask(c, planAnswer, func(daemon *admin.Client, ctx context.Context) error {
				s, err := daemon.Switch(ctx, order)
				if no, is := errors.AsType[*admin.Error](err); is && len(no.Guards) > 0 && no.Code == admin.CodeRefused && !a.json() {
					refusalsText(a.Stdout, no.Guards)
				}
				switch {
				case err != nil:
					return err
				case a.json():
					return a.printJSON(s)
				}
				a.switchText(s, order.Plan)
				return nil
			})
		},
	}
	c.Flags().BoolVar(&order.Plan, "plan", false, "say what would be done, and what refuses it; change nothing")
	c.Flags().BoolVar(&order.Lose, "lose", false, "replace a dead primary though writes that it has acknowledged may be lost")
	c.Flags().StringSliceVar(&order.Override, "override", nil, "let guards fail: "+strings.Join(role.Overridable(), ", "))
	return c
}

func (a *app) switchText(s watchdog.Switched, plan bool) {
	switch {
	case s.From != "" && s.From == s.To:
		a.printf("%s is the primary already\n", s.To)
		return
	case !plan && s.RestedSeconds != nil:
		a.printf("%s is the primary now, in the place of %s; writes rested %.2f s\n", s.To, s.From, *s.RestedSeconds)
		if f := s.Failover; f != nil {
			a.printf("%s; %s\n", f.Death(s.From), f.Kept(s.From))
		}
	case len(watchdog.Failing(s.Guards)) > 0:
		a.printf("no switch would be made: %s\n", refusing(s.Guards))
	default:
		a.printf("%s would become the primary, in the place of %s:\n", s.To, s.From)
		for i, step := range s.Steps {
			a.printf("  %d. %s\n", i+1, step)
		}
	}
	for _, c := range s.PassedOver {
		a.printf("not %s: %s\n", c.Name, strings.Join(c.Reasons, "; "))
	}
	for _, left := range s.Left {
		a.printf("%s\n", left)
	}
	for _, warning := range s.Warnings {
		a.printf("WARNING: %s\n", warning)
	}
	if plan {
		a.printf("\n")
		guardsText(a.Stdout, s.Guards)
	}
}

func (a *app) openCommand() *cobra.Command {
	var req admin.OpenRequest
	c := &cobra.Command{
		Use: "open", GroupID: "act", Args: cobra.NoArgs,
		Short: "open this node's server to writers, if it is the primary",
		Long: `A primary that was started closed is opened by its sidecar, once a majority of the
sidecars has confirmed that it still is the primary. This is for one that somebody
has closed, and with --no-majority for where none will come. Make sure then that
no other node was promoted: both would take writes.`,
		RunE: func(c *cobra.Command, _ []string) error {
			done := "this node takes writes, as the primary"
			return a.change(c, &done, func(daemon *admin.Client, ctx context.Context) error { return daemon.Open(ctx, req) })
		},
	}
	c.Flags().BoolVar(&req.NoMajority, "no-majority", false, "also where no majority of the sidecars answers")
	return c
}
