package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// Findings are the outcomes of checks.
type Findings []admin.Finding

func (f *Findings) add(id string, verdict model.Verdict, node, text, hint string) {
	*f = append(*f, admin.Finding{ID: id, Verdict: verdict, Node: node, Text: text, Hint: hint})
}

// Pass adds a finding about a check that passed.
func (f *Findings) Pass(id, format string, args ...any) {
	f.add(id, model.Pass, "", fmt.Sprintf(format, args...), "")
}

// Warn adds a finding about a risk that does not prevent healing. hint says how to fix it.
func (f *Findings) Warn(id, text, hint string) { f.add(id, admin.Warn, "", text, hint) }

// Fail adds a finding about a problem that prevents healing this node. hint says how to fix it.
func (f *Findings) Fail(id, text, hint string) { f.add(id, model.Fail, "", text, hint) }

// OK reports whether no finding is a failure.
func (f Findings) OK() bool {
	return !slices.ContainsFunc(f, func(one admin.Finding) bool { return one.Verdict == model.Fail })
}

// Sorted returns a copy with failures first, then warnings. The order is otherwise unchanged.
func (f Findings) Sorted() Findings {
	rank := map[model.Verdict]int{model.Fail: 0, admin.Warn: 1, model.Pass: 2}
	out := slices.Clone(f)
	slices.SortStableFunc(out, func(a, b admin.Finding) int { return cmp.Compare(rank[a.Verdict], rank[b.Verdict]) })
	return out
}

// joinNames formats a list for a message: "db1, db2 and db3".
func joinNames(names []string) string {
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
