package cli

import (
	"cmp"
	"fmt"
	"io"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
)

// printFailedGuards has a line for each guard that does not pass, and one below it for
// what ends that, as doctor has them.
func printFailedGuards(w io.Writer, guards []model.Guard) {
	for _, g := range model.Failing(guards) {
		reason := g.Reason
		if g.Verdict == model.Unknown {
			reason = "unknown: " + reason
		}
		safeFprintf(w, "FAIL  %s: %s\n", g.ID, reason)
		// A daemon of an earlier release sends no cure.
		printFix(w, cmp.Or(g.Hint, policy.GuardHint(g.ID)))
	}
}

// printGuards shows guards, those that do not pass first.
func printGuards(w io.Writer, guards []model.Guard) {
	printFailedGuards(w, guards)
	rows := [][]string{{"CHECK", "ACTUAL", "REQUIRED", "NOTE"}}
	for _, g := range guards {
		if g.Verdict == model.Pass {
			rows = append(rows, []string{g.ID, orDash(g.Value), orDash(g.Want), g.Reason})
		}
	}
	if len(rows) == 1 {
		return
	}
	if len(rows) <= len(guards) {
		safeFprintf(w, "\n")
	}
	printTable(w, rows)
}

// failedGuardsText counts the guards that do not pass, or names the only one.
func failedGuardsText(guards []model.Guard) string {
	if f := model.Failing(guards); len(f) == 1 {
		return "safety check " + f[0].ID + " failed"
	} else {
		return fmt.Sprintf("%d safety checks failed", len(f))
	}
}

// withFix is a reason with what ends it, for people.
func withFix(reason, cure string) string {
	if cure == "" {
		return reason
	}
	return reason + ". Fix: " + cure
}

// printFix prints advice, if there is any, below the problem that it belongs to.
func printFix(w io.Writer, advice string) {
	if advice != "" {
		safeFprintf(w, "      Fix: %s\n", advice)
	}
}
