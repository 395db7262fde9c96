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

func (f *Findings) add(id string, v model.Verdict, node, text, cure string) {
	*f = append(*f, admin.Finding{ID: id, Verdict: v, Node: node, Text: text, Hint: cure})
}

// Pass notes what is fine.
func (f *Findings) Pass(id, format string, args ...any) {
	f.add(id, model.Pass, "", fmt.Sprintf(format, args...), "")
}

// Warn notes what will be missed one day, and Fail what keeps this node from being
// healed; cure is what ends it.
func (f *Findings) Warn(id, text, cure string) { f.add(id, admin.Warn, "", text, cure) }

// Fail is described at Warn.
func (f *Findings) Fail(id, text, cure string) { f.add(id, model.Fail, "", text, cure) }

// OK says that nothing keeps the node from being healed.
func (f Findings) OK() bool {
	return !slices.ContainsFunc(f, func(one admin.Finding) bool { return one.Verdict == model.Fail })
}

// Sorted has the worst first, and otherwise keeps the order.
func (f Findings) Sorted() Findings {
	rank := map[model.Verdict]int{model.Fail: 0, admin.Warn: 1, model.Pass: 2}
	out := slices.Clone(f)
	slices.SortStableFunc(out, func(a, b admin.Finding) int { return cmp.Compare(rank[a.Verdict], rank[b.Verdict]) })
	return out
}

// joinNames joins names as people do: db1, db2 and db3.
func joinNames(names []string) string {
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
