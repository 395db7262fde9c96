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
	var showAll, rollback, wipeFirst, provision, rejoin bool
	c := &cobra.Command{
		Use:     "plan",
		GroupID: "monitoring",
		Args:    cobra.NoArgs,
		Short:   "Show what resilver would do on this node now, with the safety checks",
		Long:    planHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			route := "plan"
			switch { // the flags are mutually exclusive
			case rollback:
				route += "?rollback"
			case wipeFirst:
				route += "?wipe_first"
			case provision:
				route += "?provision"
			case rejoin:
				route += "?rejoin"
			}

			return fetchAndPrint(a, c, route, func(plan admin.Plan) {
				if wipeFirst {
					plan.Warnings = append(plan.Warnings, "the existing data is deleted first: the replica is down for the whole clone, and no rollback is possible")
				}
				printPlan(a.Stdout, plan, showAll)
			})
		},
	}

	c.Flags().BoolVar(&showAll, "all", false, "show safety checks and donors even if there is nothing to do")
	c.Flags().BoolVar(&rollback, "rollback", false,
		"show whether a rollback is allowed, and which datadir it would restore")
	c.Flags().BoolVar(&wipeFirst, "wipe-first", false, "show whether rebuild --wipe-first is allowed")
	c.Flags().BoolVar(&provision, "provision", false, "show whether rebuild --provision is allowed")
	c.Flags().BoolVar(&rejoin, "rejoin", false, "show what rejoin would do")
	c.MarkFlagsMutuallyExclusive("rollback", "wipe-first", "provision", "rejoin")
	return c
}

// printPlan prints the output of `resilver plan`: the node's diagnosis, the planned action, the safety checks and the
// donors. If no action is planned, it omits the lists of checks and donors unless showAll is true.
func printPlan(w io.Writer, plan admin.Plan, showAll bool) {
	diagnosis := plan.Diagnosis
	cause := state.Cause{Class: diagnosis.Class, Reason: diagnosis.Reason}
	safeFprintf(w, "node %s is %s", plan.Node, orDash(cause.Message()))
	if !diagnosis.Since.IsZero() {
		safeFprintf(w, " since %s", diagnosis.Since)
	}
	if diagnosis.Detail != "" {
		safeFprintf(w, ": %s", diagnosis.Detail)
	}

	safeFprintf(w, "\n%s\n", plannedActionText(plan))
	if diagnosis.Hint != "" {
		safeFprintf(w, "Fix: %s\n", diagnosis.Hint)
	}
	for _, warning := range plan.Warnings {
		safeFprintf(w, "warning: %s\n", warning)
	}

	if plan.Remedy == "" && !showAll {
		if guard := firstBlockingGuard(plan.Guards); guard != nil {
			safeFprintf(w, "if replication broke, a safety check would block the rebuild: %s: %s (--all shows every check)\n",
				guard.ID, guard.Reason)
		}
		return
	}

	if len(plan.Guards) > 0 {
		safeFprintf(w, "\n")
		printGuards(w, plan.Guards)
	}
	if len(plan.Donors) > 0 {
		safeFprintf(w, "\n")
		printDonors(w, plan)
	}
}

func printDonors(w io.Writer, plan admin.Plan) {
	rows := [][]string{{"DONOR", "ELIGIBLE", "SCORE", "REASON"}}
	for _, donor := range plan.Donors {
		eligible := "no"
		if donor.Eligible {
			eligible = "yes"
		}
		rows = append(rows, []string{donor.Name, eligible, fmt.Sprintf("%.2f", donor.Score), strings.Join(donor.Reasons, "; ")})
	}
	printTable(w, rows)
}

// firstBlockingGuard returns the first failed safety check that would prevent a healthy node's rebuild if that node
// broke, or nil. It skips the two checks that fail merely because the node is healthy.
func firstBlockingGuard(guards []model.Guard) *model.Guard {
	for _, g := range model.Failing(guards) {
		if g.ID != "fixable-by-rebuild" && g.ID != "broken-long-enough" {
			return &g
		}
	}
	return nil
}

// plannedActionText describes in one line what resilver would do, and whether a safety check blocks it.
func plannedActionText(plan admin.Plan) string {
	if plan.Remedy == "" {
		return "nothing to do"
	}

	text := "would " + string(plan.Remedy)
	if plan.Remedy == state.RemedyRollback {
		text = "would roll back to the old datadir"
	}
	if plan.Remedy.Lightweight() {
		text = "would " + plan.Diagnosis.Escalation
	}

	switch {
	case plan.Remedy == state.RemedyRepoint:
		text = "would repoint " + plan.Node + " to the primary"
	case plan.Flashback:
		text = "would archive the errant transactions of " + plan.Node + ", roll them back, and repoint it to the primary"
	case plan.Remedy == state.RemedyRebuild:
		if plan.RepairRows {
			text = "would repair the rows that differ and, only if that fails, rebuild"
		}
		if plan.Method != "" {
			text += " using " + plan.Method
		}
		text += estimateText(plan.Estimate)
	}

	if !plan.WouldAct && plan.Remedy != state.RemedyWait {
		text += ", but not now: " + failedGuardsText(plan.Guards)
	}
	return text
}

// estimateText formats a rebuild's estimated size, duration and downtime as the end of a sentence. It returns "" if
// the size is unknown.
func estimateText(estimate admin.Estimate) string {
	if estimate.Bytes == nil {
		return ""
	}

	text := ", about " + size.Text(*estimate.Bytes)
	if estimate.CopySeconds != nil {
		text += " in " + secondsText(*estimate.CopySeconds)
	}
	if estimate.OutageSeconds != nil {
		text += ", downtime " + secondsText(*estimate.OutageSeconds)
	}
	return text
}
