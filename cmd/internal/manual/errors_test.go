package manual

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"resilver/watchdog/state"
)

// example is a condition with placeholders for its arguments.
func example(id state.ID) state.Condition {
	return state.Condition{ID: id, Node: "NODE", Source: "SOURCE"}
}

// cureText is a condition's cure, for both engines where they differ.
func cureText(id state.ID) string {
	c := example(id)
	if c.Way = "what it names"; id.Is(state.Differs) {
		c.Way = "[as they differ](scan.md#what-happens-to-rows-that-differ)"
	}
	cure := cmp.Or(c.Cure(), "–")
	if c.MariaDB = true; cmp.Or(c.Cure(), "–") != cure {
		cure += "; on MariaDB `" + strings.Split(c.Cure(), "`")[1] + "`"
	}
	return cure
}

// reasonsText has each condition that gives a reason, what is tried against it, and what an operator does.
func reasonsText(*testing.T) string {
	var b strings.Builder
	b.WriteString("| reason | class | what is said | what is tried | what else ends it |\n|---|---|---|---|---|\n")
	for _, r := range state.Texts() {
		if r.Reason == "" {
			continue
		}
		name := code(r.Reason)
		if r.ID != r.Reason {
			name += " (" + code(r.ID) + ")"
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", name, code(r.Class), example(r.ID).Words(), code(r.Cures...), cureText(r.ID))
	}
	return b.String()
}

// othersText has the conditions that give no reason, and the outlooks.
func othersText(*testing.T) string {
	var b strings.Builder
	b.WriteString("| id | what is said | what ends it |\n|---|---|---|\n")
	for _, r := range state.Texts() {
		if r.Reason == "" {
			fmt.Fprintf(&b, "| %s | %s | %s |\n", code(r.ID), example(r.ID).Words(), cureText(r.ID))
		}
	}
	return b.String()
}

// fitText has what conditions leave a replica fit for, a row for all that are alike in that.
func fitText(*testing.T) string {
	var rows []string
	alike := map[string][]state.ID{}
	for _, r := range state.Texts() {
		if r.ID.Is(state.OfThread) && !r.ID.Is(state.Passes) && r.ID != state.Stalled { // the row of standstill stands for these
			continue
		}
		s, row := state.State{Role: state.RoleReplica, Direct: true}.With(example(r.ID)), ""
		for _, use := range []state.Use{state.Read, state.Count, state.Give, state.Rely, state.Read | state.Lead} {
			switch {
			case s.May(use) != state.Yes:
				row += " no |"
			case use&state.Lead != 0 && s.May(state.Prefer) != state.Yes:
				row += " where no other is better |"
			default:
				row += " yes |"
			}
		}
		if alike[row] == nil && strings.Count(row, "yes") < 5 {
			rows = append(rows, row)
		}
		alike[row] = append(alike[row], r.ID)
	}
	slices.SortStableFunc(rows, func(a, b string) int { return strings.Count(b, "yes") - strings.Count(a, "yes") })
	text := "| condition | serves reads | counts for `keep-serving` | gives a copy | `--wipe-first` relies on it | [`/candidate`](reference.md#ports-and-routes) |\n|---|---|---|---|---|---|\n"
	for _, row := range rows {
		text += "| " + code(alike[row]...) + " |" + row + "\n"
	}
	return text
}

// code is names as code, a dash for none.
func code[T ~string](names ...T) string {
	var out []string
	for _, name := range names {
		if name != "" {
			out = append(out, "`"+string(name)+"`")
		}
	}
	return cmp.Or(strings.Join(out, ", "), "–")
}

// errorsText has every error number that is known, in one row those that mean the same.
func errorsText(*testing.T) string {
	var rows []string
	numbers := map[string][]string{}
	for _, e := range state.ErrorTexts() {
		engine := map[string]string{"": "both", "mysql": "MySQL", "mariadb": "MariaDB"}[e.Engine]
		number := strconv.Itoa(e.Errno)
		if e.Observed {
			number = "**" + number + "**"
		}
		row := fmt.Sprintf("| %s | %s | %s | `%s` |\n", e.Thread, engine, e.When, e.Reason)
		if numbers[row] == nil {
			rows = append(rows, row)
		}
		numbers[row] = slices.Compact(append(numbers[row], number)) // a server has many words for some
	}
	text := "| number | at the | on | what brings it about | reason |\n|---|---|---|---|---|\n"
	for _, row := range rows {
		text += "| " + strings.Join(numbers[row], ", ") + " " + row
	}
	return text
}
