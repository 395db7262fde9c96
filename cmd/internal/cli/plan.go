package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"resilver/config/size"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func (a *app) planCommand() *cobra.Command {
	var all, rollback, wipe, provision, rejoin bool
	c := &cobra.Command{
		Use: "plan", GroupID: "look", Args: cobra.NoArgs,
		Short: "Show what resilver would do on this node now, with the safety checks",
		Long:  planHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			route := "plan"
			for asked, is := range map[string]bool{"rollback": rollback, "wipe_first": wipe, "provision": provision, "rejoin": rejoin} {
				if is {
					route += "?" + asked
				}
			}
			return fetchAndPrint(a, c, route, func(p admin.Plan) {
				if wipe {
					p.Warnings = append(p.Warnings, "the existing data is deleted first: the replica is down for the whole clone, and no rollback is possible")
				}
				printPlan(a.Stdout, p, all)
			})
		},
	}
	c.Flags().BoolVar(&all, "all", false, "show safety checks and donors even if there is nothing to do")
	c.Flags().BoolVar(&rollback, "rollback", false, "show whether a rollback is allowed, and which datadir it would restore")
	c.Flags().BoolVar(&wipe, "wipe-first", false, "show whether rebuild --wipe-first is allowed")
	c.Flags().BoolVar(&provision, "provision", false, "show whether rebuild --provision is allowed")
	c.Flags().BoolVar(&rejoin, "rejoin", false, "show what rejoin would do")
	c.MarkFlagsMutuallyExclusive("rollback", "wipe-first", "provision", "rejoin")
	return c
}

// printPlan shows a plan; where there is nothing to do, its guards and donors
// only if all is asked for.
func printPlan(w io.Writer, p admin.Plan, all bool) {
	d := p.Diagnosis
	safeFprintf(w, "node %s is %s", p.Node, orDash(state.Cause{Class: d.Class, Reason: d.Reason}.Message()))
	if !d.Since.IsZero() {
		safeFprintf(w, " since %s", d.Since)
	}
	if d.Detail != "" {
		safeFprintf(w, ": %s", d.Detail)
	}
	safeFprintf(w, "\n%s\n", plannedActionText(p))
	if d.Hint != "" {
		safeFprintf(w, "Fix: %s\n", d.Hint)
	}
	for _, warning := range p.Warnings {
		safeFprintf(w, "warning: %s\n", warning)
	}
	if p.Remedy == "" && !all {
		if g := firstBlockingGuard(p.Guards); g != nil {
			safeFprintf(w, "if replication broke, a safety check would block the rebuild: %s: %s (--all shows every check)\n", g.ID, g.Reason)
		}
		return
	}
	if len(p.Guards) > 0 {
		safeFprintf(w, "\n")
		printGuards(w, p.Guards)
	}
	if len(p.Donors) > 0 {
		safeFprintf(w, "\n")
		rows := [][]string{{"DONOR", "ELIGIBLE", "SCORE", "REASON"}}
		for _, d := range p.Donors {
			fit := "no"
			if d.Eligible {
				fit = "yes"
			}
			rows = append(rows, []string{d.Name, fit, fmt.Sprintf("%.2f", d.Score), strings.Join(d.Reasons, "; ")})
		}
		printTable(w, rows)
	}
}

// firstBlockingGuard is the first guard that would refuse even a broken node, nil for
// none.
func firstBlockingGuard(guards []model.Guard) *model.Guard {
	for _, g := range model.Failing(guards) {
		if g.ID != "fixable-by-rebuild" && g.ID != "broken-long-enough" {
			return &g
		}
	}
	return nil
}

func plannedActionText(p admin.Plan) string {
	if p.Remedy == "" {
		return "nothing to do"
	}
	text := "would " + string(p.Remedy)
	if p.Remedy == state.RemedyRollback {
		text = "would roll back to the old datadir"
	}
	if p.Remedy.Lightweight() {
		text = "would " + p.Diagnosis.Escalation
	}
	switch {
	case p.Remedy == state.RemedyRepoint:
		text = "would repoint " + p.Node + " to the primary"
	case p.Flashback:
		text = "would archive the errant transactions of " + p.Node + ", roll them back, and repoint it to the primary"
	case p.Remedy == state.RemedyRebuild:
		if p.RepairRows {
			text = "would repair the rows that differ and, only if that fails, rebuild"
		}
		if p.Method != "" {
			text += " using " + p.Method
		}
		if e := p.Estimate; e.Bytes != nil {
			text += ", about " + size.Text(*e.Bytes)
			if e.CopySeconds != nil {
				text += " in " + secondsText(*e.CopySeconds)
			}
			if e.OutageSeconds != nil {
				text += ", downtime " + secondsText(*e.OutageSeconds)
			}
		}
	}
	if !p.WouldAct && p.Remedy != state.RemedyWait {
		text += ", but not now: " + failedGuardsText(p.Guards)
	}
	return text
}
