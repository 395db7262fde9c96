package policy_test

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestErrantTransactionsGuard checks that errant transactions without data pass under any policy. Otherwise the refusal
// must describe them and name a fix.
func TestErrantTransactionsGuard(t *testing.T) {
	const set = "uuid-db2:1-3"
	idle := model.ErrantTransactions{GTIDs: set, Changes: []string{"FLUSH TABLES", "ANALYZE TABLE lab.t"}, Harmless: true}
	data := model.ErrantTransactions{GTIDs: set, Changes: []string{"rows of lab.t", "CREATE TABLE lab.u"}}
	waits, unread := idle, model.ErrantTransactions{GTIDs: set, Err: "no mysqlbinlog"}
	waits.BlockReason, waits.Hint = "numbers twice", "number further"
	ahead := data
	ahead.BlockReason, ahead.Hint = waits.BlockReason, waits.Hint
	for name, c := range map[string]struct {
		errant         string
		strays         model.ErrantTransactions
		archive        policy.CheckResult // asked: the policy is to archive
		verdict        model.Verdict
		says, endsWith string
	}{
		"none":                           {"", model.ErrantTransactions{}, policy.CheckResult{}, model.Pass, "none", ""},
		"without data":                   {"", idle, policy.CheckResult{}, model.Pass, set + ": no data changes (ANALYZE TABLE lab.t, FLUSH TABLES)", ""},
		"without data, by policy":        {"", idle, policy.CheckResultOf("", nil), model.Pass, "no data changes", ""},
		"with data":                      {set, data, policy.CheckResult{}, model.Fail, "db2 has errant transactions: " + set + ": CREATE TABLE lab.u, rows of lab.t", "policy.errant=archive"},
		"with data, archived":            {set, data, policy.CheckResultOf("", nil), model.Pass, "rows of lab.t, to be archived", ""},
		"with data, not to be archived":  {set, data, policy.CheckResultOf("purged", nil), model.Fail, "rows of lab.t cannot be archived: purged", "`resilver rebuild --provision`"},
		"with data, logs unreadable":     {set, unread, policy.CheckResult{Checked: true, Err: "truncated"}, model.Unknown, "can be archived: truncated", "`resilver plan` on db2"},
		"unknown, by policy":             {"?", idle, policy.CheckResultOf("", nil), model.Unknown, "no answer", "`resilver plan` on db2"},
		"not read":                       {set, unread, policy.CheckResult{}, model.Fail, "assumes that they change data: no mysqlbinlog", "policy.errant=archive"},
		"more than was inspected":        {set + ":7", idle, policy.CheckResult{}, model.Fail, set + ":7", "policy.errant=archive"},
		"its numbers would be reused":    {set, waits, policy.CheckResult{}, model.Fail, "numbers twice", "number further"},
		"those of data":                  {set, ahead, policy.CheckResult{}, model.Fail, "rows of lab.t", "policy.errant=archive"},
		"those of data to be archived":   {set, ahead, policy.CheckResultOf(ahead.BlockReason, nil), model.Fail, "numbers twice", "number further"},
		"without data, and more unknown": {"?", idle, policy.CheckResult{}, model.Unknown, "no answer", ""},
	} {
		in := Broken()
		in.Facts.Errant, in.Facts.ErrantTransactions = policy.CheckResultOf(c.errant, nil), c.strays
		if c.errant == "?" {
			in.Facts.Errant = policy.CheckResult{Err: "no answer"}
		}
		in.Policy, in.Facts.Archive = in.Policy.WithArchive(c.archive.Checked), c.archive
		guards := policy.Decide(in, Now).Guards
		g := guards[slices.IndexFunc(guards, func(g model.Guard) bool { return g.ID == "errant" })]
		if g.Verdict != c.verdict || !strings.Contains(g.Value+g.Reason, c.says) || !strings.Contains(g.Hint, c.endsWith) {
			t.Errorf("%s: %+v", name, g)
		}
		if in.Policy.ArchivesErrant() && strings.Contains(g.Hint, "policy.errant") {
			t.Errorf("%s: the hint advises a setting that is already in effect: %s", name, g.Hint)
		}
	}
}

// TestApplierBlockedByErrantTransactionIsRebuilt requires that the transaction has been found.
func TestApplierBlockedByErrantTransactionIsRebuilt(t *testing.T) {
	for name, c := range map[string]struct {
		errant policy.CheckResult
		strays model.ErrantTransactions
		want   string // the guards that fail
	}{
		"without data":      {policy.CheckResultOf("", nil), model.ErrantTransactions{GTIDs: "0-2-9", Changes: []string{"FLUSH TABLES"}, Harmless: true}, ""},
		"with data":         {policy.CheckResultOf("0-2-9", nil), model.ErrantTransactions{GTIDs: "0-2-9", Changes: []string{"rows of lab.t"}}, "errant "},
		"nothing was found": {policy.CheckResultOf("", nil), model.ErrantTransactions{}, "fixable-by-rebuild "},
		"not known":         {policy.CheckResult{Err: "no answer"}, model.ErrantTransactions{}, "errant "},
	} {
		in := Broken()
		in.State = InState(state.StoppedByErrant)
		in.Facts.Errant, in.Facts.ErrantTransactions = c.errant, c.strays
		d := policy.Decide(in, Now)
		if got := policy.JoinGuardIDs(model.Failing(d.Guards)); got != c.want || d.WouldAct != (c.want == "") {
			t.Errorf("%s: %q fail, want %q, would act %t", name, got, c.want, d.WouldAct)
		}
		in.Facts = nil
		if d := policy.Decide(in, Now); d.Remedy != state.RemedyRebuild || len(model.Failing(d.Guards)) > 0 {
			t.Errorf("%s: at a first look %s, %v", name, d.Remedy, model.Failing(d.Guards))
		}
	}
}

// TestErrantTransactionsWithoutDataAreHarmless checks that a FLUSH on a replica does not make it ineligible.
func TestErrantTransactionsWithoutDataAreHarmless(t *testing.T) {
	for harmless, want := range map[bool]bool{false: true, true: false} {
		d := model.ErrantTransactions{GTIDs: "u2:1", Changes: []string{"a.b"}, Harmless: harmless}.DataCondition("db1", state.Stamp{})
		if (d != nil) != want || want && d.ID != state.ErrantTransactions {
			t.Errorf("harmless %t: %+v", harmless, d)
		}
	}
}
