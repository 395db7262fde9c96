package rebuild

import (
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// TestUniqueDataIsReportedIfSuspectedOrUnchecked checks when the old datadir is reported to hold data that no other
// node has. Such a datadir is never removed automatically.
func TestUniqueDataIsReportedIfSuspectedOrUnchecked(t *testing.T) {
	asked := policy.CheckResult{Checked: true}
	for name, c := range map[string]struct {
		do   func(r *Rebuild)
		want string
	}{
		"a row was missing": {func(*Rebuild) {}, ""},
		"purged":            {func(r *Rebuild) { r.journal.Record.Cause.Reason = state.Purged }, ""},
		"duplicate key":     {func(r *Rebuild) { r.journal.Record.Cause.Reason = state.DuplicateKey }, "duplicate-key"},
		"lagging behind another source": {func(r *Rebuild) {
			r.journal.Record.Cause = state.Cause{Class: state.ClassLagging, Reason: state.OtherSource}
		}, "other-source"},
		"history lost":                    {func(r *Rebuild) { r.journal.Record.Cause.Reason = state.HistoryLost }, "history-lost"},
		"history discarded":               {func(r *Rebuild) { r.journal.Record.Cause.Reason = state.DiscardedHistory }, "chose to discard"},
		"errant":                          {func(r *Rebuild) { r.facts.Errant.Problem = "b:1" }, "transactions"},
		"errant transactions not checked": {func(r *Rebuild) { r.facts.Errant = policy.CheckResult{} }, "transactions"},
		"archived in step stop":           {func(r *Rebuild) { r.journal.Record.Archive = &model.Archive{} }, "transactions"},
		"local objects":                   {func(r *Rebuild) { r.facts.LocalObjects.Objects = []string{"table a.b"} }, "table a.b"},
		"check of local objects failed":   {func(r *Rebuild) { r.facts.LocalObjects.Err = "no right" }, "no right"},
		"local objects not checked":       {func(r *Rebuild) { r.facts.LocalObjects = policy.LocalObjects{} }, "not checked for unique data"},
		"filters overridden":              {func(r *Rebuild) { r.journal.Override = []string{"budget-node", "same-filters"} }, "same-filters"},
		"a budget overridden":             {func(r *Rebuild) { r.journal.Override = []string{"budget-node"} }, ""},
		"a rollback":                      {func(r *Rebuild) { r.journal.Record.Trigger = state.TriggerRollback }, "not checked for unique data"},
		"nothing checked":                 {func(r *Rebuild) { r.facts = policy.Facts{} }, "not checked for unique data"},
	} {
		r := &Rebuild{jobState: jobState{facts: policy.Facts{Errant: asked, LocalObjects: policy.LocalObjects{Checked: true}}}}
		r.journal.Record.Trigger, r.journal.Record.Cause.Reason = state.TriggerAuto, state.RowMissing
		c.do(r)
		if got := r.uniqueData(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
