package manual

import (
	"fmt"
	"strings"
	"testing"

	"resilver/watchdog/state"
)

// reasonsText has what is tried against each reason, and what an operator does.
func reasonsText(*testing.T) string {
	var b strings.Builder
	b.WriteString("| reason | class | what is tried | what else ends it |\n|---|---|---|---|\n")
	for _, r := range state.Texts() {
		if !r.ID.Is(state.OfThread | state.OfMachine) {
			continue
		}
		cures := make([]string, len(r.Cures))
		for i, c := range r.Cures {
			cures[i] = "`" + string(c) + "`"
		}
		tried := strings.Join(cures, ", ")
		if tried == "" {
			tried = "–"
		}
		fmt.Fprintf(&b, "| `%s` | `%s` | %s | %s |\n", r.Reason, r.Class, tried, state.Condition{ID: r.ID}.Cure())
	}
	return b.String()
}

// errorsText has every error number that is known.
func errorsText(*testing.T) string {
	var b strings.Builder
	b.WriteString("| number | at the | on | what brings it about | reason | |\n|---|---|---|---|---|---|\n")
	for _, e := range state.ErrorTexts() {
		engine := map[string]string{"": "both", "mysql": "MySQL", "mariadb": "MariaDB"}[e.Engine]
		from := "listed"
		if e.Observed {
			from = "observed"
		}
		line := fmt.Sprintf("| %d | %s | %s | %s | `%s` | %s |\n", e.Errno, e.Thread, engine, e.When, e.Reason, from)
		if !strings.Contains(b.String(), line) { // a server has many words for some
			b.WriteString(line)
		}
	}
	return b.String()
}
