package cli

import (
	"cmp"
	"fmt"
	"io"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
)

// printFailedGuards prints each safety check that did not pass. The check's fix follows on the next line, as in the
// output of `resilver doctor`.
func printFailedGuards(w io.Writer, guards []model.Guard) {
	for _, guard := range model.Failing(guards) {
		reason := guard.Reason
		if guard.Verdict == model.Unknown {
			reason = "unknown: " + reason
		}
		safeFprintf(w, "FAIL  %s: %s\n", guard.ID, reason)
		// A sidecar of an older release sends no hint.
		printFix(w, cmp.Or(guard.Hint, policy.GuardHint(guard.ID)))
	}
}

// printGuards prints the safety checks that did not pass, followed by a table of those that did.
func printGuards(w io.Writer, guards []model.Guard) {
	printFailedGuards(w, guards)

	var passed [][]string
	for _, guard := range guards {
		if guard.Verdict == model.Pass {
			passed = append(passed, []string{guard.ID, orDash(guard.Value), orDash(guard.Want), guard.Reason})
		}
	}
	if len(passed) == 0 {
		return
	}

	if len(passed) < len(guards) {
		safeFprintf(w, "\n") // separates the table from the failed checks
	}
	printTable(w, append([][]string{{"CHECK", "ACTUAL", "REQUIRED", "NOTE"}}, passed...))
}

// failedGuardsText names the safety check that did not pass, or gives their number if there are several.
func failedGuardsText(guards []model.Guard) string {
	failing := model.Failing(guards)
	if len(failing) == 1 {
		return "safety check " + failing[0].ID + " failed"
	}
	return fmt.Sprintf("%d safety checks failed", len(failing))
}

// withFix appends the fix, if there is one, to the description of a problem.
func withFix(reason, fix string) string {
	if fix == "" {
		return reason
	}
	return reason + ". Fix: " + fix
}

// printFix prints advice, if there is any, below the problem that it belongs to.
func printFix(w io.Writer, advice string) {
	if advice != "" {
		safeFprintf(w, "      Fix: %s\n", advice)
	}
}
